package native

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/wsedge/protocol"
)

// If usesAll counted a field that its op does not use, a pub with only that field would delete a key.
func TestUsesAllAgreesWithTheForms(t *testing.T) {
	for op, kind := range opKinds {
		for _, form := range opForms {
			for _, name := range form.fields {
				var f opFields
				err := f.read(fmt.Appendf(nil, `{%q:1}`, name))
				want := slices.Contains(opForms[kind].fields, name)
				if err != nil || f.usesAll(kind) != want {
					t.Errorf("%s with %s: want %v (%v)", op, name, want, err)
				}
			}
		}
	}
}

// Other protocols cannot use these fields, so they must neither delete a key nor be ignored in silence.
func TestConditionsAreUnknownInOtherProtocols(t *testing.T) {
	for _, field := range []string{`"expires":1797704762000`, `"follows":"anna"`} {
		_, err := DecodePub([]byte(`{"subject":"/users/bob",` + field + `}`))
		if err == nil {
			t.Errorf("%s deletes the key", field)
		}
		op, err := DecodePub([]byte(`{"subject":"/users/bob","data":1,` + field + `}`))
		if err != nil || len(op.Warnings.List()) != 1 {
			t.Errorf("%s with a value has the warnings %q (%v)", field, op.Warnings.List(), err)
		}
	}
}

func TestWarningsAreBounded(t *testing.T) {
	text := []byte(`{"op":"unsub","subject":"/a"`)
	for i := range 100 {
		text = fmt.Appendf(text, `,"\n%d%s":1`, i, strings.Repeat("ä", 1000))
	}
	op, oe := DecodeOp(append(text, '}'))
	if oe != nil || len(op.Warnings.List()) != maxUnknown {
		t.Fatal(oe, op.Warnings)
	}
	for i := range 100 {
		op.Warnings.Add(fmt.Sprint(i, strings.Repeat("ä", 1000)))
	}
	frame := Append(nil, protocol.Pong{Warnings: op.Warnings})
	if len(op.Warnings.List()) != 8 || len(frame) > 2000 {
		t.Errorf("%s", frame)
	}
}

func BenchmarkDecodePub(b *testing.B) {
	text := []byte(`{"op":"pub","id":7,"subject":"/orders/anna/17","data":{"state":"paid","total":250},"mid":"a7","sent":1797704761000}`)
	for b.Loop() {
		_, oe := DecodeOp(text)
		if oe != nil {
			b.Fatal(oe)
		}
	}
}

// The scenarios have the ops that all clients send.
func TestOpsOfClientsGetNoWarnings(t *testing.T) {
	files, _ := filepath.Glob("../../../testdata/protocol/*.txt")
	sent, variable := regexp.MustCompile(`(?m)^n\d > (\{.*)$`), regexp.MustCompile(`"(id|sent)":"\$[^"]*"`)
	decoded := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range sent.FindAllSubmatch(text, -1) {
			op, oe := DecodeOp(variable.ReplaceAll(line[1], []byte(`"$1":1`)))
			if oe == nil { // Other variables may have the wrong type.
				decoded++
			}
			if op.Warnings.List() != nil || oe != nil && strings.Contains(oe.Message, "has no field") {
				t.Errorf("%s: %s: %v, %v", file, line[1], op.Warnings, oe)
			}
		}
	}
	if decoded < 200 {
		t.Errorf("only %d ops were decoded", decoded)
	}
}
