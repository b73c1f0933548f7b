package native

import (
	"errors"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/wsedge/internal/hints"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file handles the fields that an op does not use. They may be of a later version of the protocol, so they cause
// only a warning, unless ignoring them would delete a key.

// opForms has the fields that each op uses, and an example for errors. The first entry is for an op of no known kind.
var opForms = [...]struct {
	fields  []string
	example string
}{
	0:                {strings.Fields("op id subject data token"), `{"op":"sub","subject":"/topic/*"}`},
	protocol.OpAuth:  {strings.Fields("op id token user"), `{"op":"auth","token":"TOKEN"}`},
	protocol.OpPing:  {strings.Fields("op id"), `{"op":"ping"}`},
	protocol.OpSub:   {strings.Fields("op id subject history since last resume state limit order within next continues filter left conflate_ms"), `{"op":"sub","subject":"/topic/*","history":10,"filter":"total>5"}`},
	protocol.OpUnsub: {strings.Fields("op id subject"), `{"op":"unsub","subject":"/topic/*"}`},
	protocol.OpPub:   {strings.Fields("op id subject data text b64 headers mid ack edit sent tried expires follows"), `{"op":"pub","subject":"/topic/key","data":{"a":1}}`},
	protocol.OpHold:  {strings.Fields("op id subject data text b64 previous"), `{"op":"hold","subject":"/topic/key","data":{"a":1}}`},
}

// usesAll reports whether an op of this kind uses all fields that were read. It spares correct ops a second pass.
func (f *opFields) usesAll(kind protocol.OpKind) bool {
	used := one(f.op) + one(f.id)
	switch kind {
	case protocol.OpAuth:
		used += one(f.token) + one(f.user)
	case protocol.OpSub:
		used += one(f.subject) + one(f.history) + one(f.since) + one(f.last) + one(f.resume) + one(f.state) + one(f.limit) + one(f.order) +
			one(f.within) + one(f.next) + one(f.continues) + one(f.filter) + one(f.left) + one(f.conflate)
	case protocol.OpUnsub:
		used += one(f.subject)
	case protocol.OpPub:
		used += one(f.subject) + one(f.data) + one(f.text) + one(f.b64) + one(f.headers) + one(f.mid) + one(f.ack) + one(f.edit) + one(f.sent) + one(f.tried) +
			one(f.expires) + one(f.follows)
	case protocol.OpHold:
		used += one(f.subject) + one(f.data) + one(f.text) + one(f.b64) + one(f.previous)
	}
	return used == f.count
}

// one counts a field if it is present.
func one(field []byte) int {
	if field == nil {
		return 0
	}
	return 1
}

// An unknownField is a field that its op does not use.
type unknownField struct {
	name  string
	value []byte
}

// maxUnknown is how many unknown fields of an op are examined.
const maxUnknown = 6

var errEnough = errors.New("no more fields are examined")

// unknownFields returns the first fields of a valid object that are not among the known ones.
func unknownFields(text []byte, known []string) (unknown []unknownField) {
	_ = jsontext.EachField(text, func(quoted, value []byte) error {
		name, _ := jsontext.Unquote(quoted)
		if !slices.Contains(known, name) {
			unknown = append(unknown, unknownField{name, value})
		}
		if len(unknown) == maxUnknown {
			return errEnough
		}
		return nil
	})
	return unknown
}

// asksForDeletion reports whether the field says in other words that the value is null.
func (u unknownField) asksForDeletion() bool {
	switch u.name {
	case "null", "delete", "tombstone":
		return string(u.value) == "true"
	}
	return u.name == "value" && string(u.value) == "null"
}

func (u unknownField) explain(known []string) string {
	instead := hints.Instead(u.name, known)
	switch {
	case u.asksForDeletion() && slices.Contains(known, "data"):
		instead = "to delete a key, send none of data, text and b64"
	case instead == "":
		instead = "its fields are " + strings.Join(known, ", ")
	}
	return "This op has no field " + hints.Quote(u.name) + ": " + instead + "."
}

// review completes the decoding of an op, which has ended with err. It adds warnings to the op or advice to the error.
func (f *opFields) review(op *protocol.Op, text []byte, err error) error {
	if err != nil {
		return f.withAdvice(err.(*protocol.Error), op.Kind, text)
	}
	if op.Value != nil {
		op.Warnings.Add(hints.Written(&op.Subject))
		op.Warnings.Add(hints.Data(f.data))
	}
	if f.usesAll(op.Kind) {
		return nil
	}
	known := opForms[op.Kind].fields
	if f.isOtherProtocol {
		known = slices.DeleteFunc(slices.Clone(known), func(name string) bool { return name == "expires" || name == "follows" })
	}
	unknown := unknownFields(text, known)
	for _, u := range unknown {
		if op.Kind != protocol.OpPing || hints.Instead(u.name, known) != "" { // A ping may have padding or a timestamp.
			op.Warnings.Add(u.explain(known))
		}
	}
	deletes := op.Value == nil && (op.Kind == protocol.OpPub || op.Kind == protocol.OpHold)
	if !deletes || len(unknown) == 0 || len(unknown) == 1 && unknown[0].asksForDeletion() {
		return nil
	}
	return op.Warnings.Explain(protocol.BadRequest("nothing was written, because an op without data, text or b64 deletes its key, and this one has an unknown field: " +
		"put the value into data, or remove the unknown field to delete the key"))
}

// withAdvice adds to an error what the op's unknown fields may have meant, and a correct op.
func (f *opFields) withAdvice(oe *protocol.Error, kind protocol.OpKind, text []byte) error {
	form := opForms[kind]
	var advice protocol.Warnings
	if f.count > 0 { // Otherwise the text may not be JSON.
		for _, u := range unknownFields(text, form.fields) {
			if kind != 0 || hints.Instead(u.name, form.fields) != "" {
				advice.Add(u.explain(form.fields))
			}
		}
	}
	if oe.Code == protocol.CodeBadRequest {
		advice.Add("Example: " + form.example)
	}
	return advice.Explain(oe)
}
