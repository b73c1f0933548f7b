// Package auth has identities and their rights. It is a pure core without clocks, sockets or keys.
// Code that has verified a token makes an Identity here, and code that serves a client checks its
// Rights.
package auth

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// Rights are the subjects to which a client may subscribe and publish. They never change. The zero
// value allows nothing. Any goroutine may use them.
//
//  1. Something is allowed if one right covers all of it. The order of rights and duplicates have
//     no effect, and no right removes what another gives.
//  2. A subscription to a pattern is allowed only if one right covers the whole pattern.
//  3. The value of a claim in a right stays within one segment of the key, whatever bytes it has.
type Rights struct {
	sub, pub               set
	droppedSub, droppedPub dropped
}

// MaySubscribe reports whether all records of a subject or pattern may be read.
func (r Rights) MaySubscribe(s subject.Subject) bool { return r.sub.covers(s) }

// MayPublish reports whether the client may publish to a subject.
func (r Rights) MayPublish(s subject.Subject) bool { return r.pub.covers(s) }

// Empty reports whether nothing is allowed.
func (r Rights) Empty() bool { return len(r.sub) == 0 && len(r.pub) == 0 }

// Texts returns the subjects and patterns of both kinds as text for people.
func (r Rights) Texts() (sub, pub string) { return r.sub.String(), r.pub.String() }

// InTopic returns the allowed subjects and patterns of a topic, in no order.
func (r Rights) InTopic(topic string) (sub, pub []string) {
	return r.sub.inTopic(topic), r.pub.inTopic(topic)
}

const (
	// maxClaim is the length limit for the value of a claim in a right, in bytes.
	maxClaim = 256
	// maxRights limits the keys of all rights of one token together, in bytes. Otherwise a short
	// token could need any amount of memory.
	maxRights = 64 << 10
)

// ErrTooManyRights is returned by NewRights if the rights would need too much memory.
var ErrTooManyRights = fmt.Errorf("the token's permissions have more than %d bytes after their claims are filled in", maxRights)

// NewRights makes rights from the subjects and patterns in a token. In their keys ${claim} is
// replaced by the value of that Claim, a string or a number (json.Number). A right is ignored if it
// cannot be parsed, or if its claim is missing, Unverified or not one segment of a key: Dropped says
// so. The others are valid. A right with ${claim[*]} is one right for each element.
func NewRights(sub, pub []string, claims map[string]any) (Rights, error) {
	var r Rights
	size := 0
	unverified := FindUnverified(claims)
	for _, list := range []struct {
		texts   []string
		to      *set
		dropped *dropped
	}{{sub, &r.sub, &r.droppedSub}, {pub, &r.pub, &r.droppedPub}} {
		var all []subject.Subject
		for _, text := range list.texts {
			for s, why := range expand(text, claims, unverified) {
				if why != "" {
					list.dropped.add(s.Topic, why)
					continue
				}
				if size += len(s.Topic) + len(s.Key); size > maxRights {
					return Rights{}, ErrTooManyRights
				}
				all = append(all, s)
			}
		}
		*list.to = newSet(all)
	}
	return r, nil
}

// ParseRights makes rights that are the same for all clients, so they cannot use claims. The error
// names the first one that is wrong, and says what would be right.
func ParseRights(sub, pub []string) (Rights, error) {
	for _, text := range slices.Concat(sub, pub) {
		if strings.Contains(text, "${") {
			return Rights{}, fmt.Errorf("%q: without a token there are no claims to fill in, so make it a permission for every user instead", text)
		}
		if _, err := subject.Parse(text); err != nil {
			return Rights{}, fmt.Errorf("%q: %w", text, explainNegation(text, err))
		}
	}
	return NewRights(sub, pub, nil)
}

// explainNegation replaces the error of a permission that tries to exclude something. An operator who only
// corrected its syntax would allow those subjects.
func explainNegation(text string, err error) error {
	if err != nil && usertext.HasNegation(text) {
		return errors.New("a permission cannot exclude anything: remove what it excludes, and narrow the permissions that cover those subjects")
	}
	return err
}

const notVerified = "is not verified, as the token says: verify it, and get a new token"

// expand parses one right, and yields its subject, or with [*] one for each element. Whether it is a
// pattern, and where its segments end, depends only on the text, before claims are filled in. Their
// values are added as bytes of the key, and never parsed. If the right or an element is ignored, the
// string says why, and the subject has at most a topic.
func expand(text string, claims map[string]any, unverified Unverified) iter.Seq2[subject.Subject, string] {
	return func(yield func(subject.Subject, string) bool) {
		s, each, hole, why := fill(text, claims, unverified)
		if why != "" || each == nil {
			yield(s, why)
			return
		}
		elements, why := each.elements(claims)
		if why != "" {
			yield(ignored(s.Topic, each.name, why))
			return
		}
		for _, element := range elements {
			one := s
			value, why := each.segmentOf(element, unverified)
			if why == "" {
				one.Key = slices.Concat(s.Key[:hole], []byte(value), s.Key[hole:])
			} else {
				one, why = ignored(s.Topic, each.name, why)
			}
			if !yield(one, why) {
				return
			}
		}
	}
}

// fill parses one right, and fills in its claims, except one with [*]. The elements of that one belong at
// the index hole of the key.
func fill(text string, claims map[string]any, unverified Unverified) (s subject.Subject, each *eachClaim, hole int, why string) {
	const unparsed = "a permission was ignored because it is not a subject or pattern, such as /orders/${sub}/*"
	// To see whether the right can be parsed, put an ordinary letter in the place of each claim.
	plain, parts, ok := split(text)
	if !ok || strings.ContainsRune(text, utf8.RuneError) {
		return subject.Subject{}, nil, 0, unparsed
	}
	s, err := subject.Parse(plain)
	if err != nil {
		return subject.Subject{}, nil, 0, unparsed
	}
	if len(parts) == 0 {
		return s, nil, 0, ""
	}
	s.Key = s.Key[:0:0]
	for _, p := range parts {
		switch {
		case p.claim == "":
			s.Key = append(s.Key, unescape(p.text)...)
		case p.each != nil:
			each, hole = p.each, len(s.Key)
		default:
			value, why := singleSegment(claims, p.claim, unverified)
			if why != "" {
				s, why = ignored(s.Topic, p.claim, why)
				return s, nil, 0, why
			}
			s.Key = append(s.Key, value...)
		}
	}
	return s, each, hole, ""
}

// singleSegment returns what a claim without [*] becomes in a key, or why it gives no permission.
func singleSegment(claims map[string]any, name string, unverified Unverified) (value, why string) {
	claim := Claim(claims, name)
	if _, isArray := claim.([]any); isArray {
		return "", fmt.Sprintf("is an array: write ${%.100s%s}", name, eachMark)
	}
	value, why = segment(claim)
	if why == "" && unverified.Has(name, value) {
		return "", notVerified
	}
	return value, why
}

// ignored returns what expand yields if a claim gives no permission.
func ignored(topic, claim, why string) (subject.Subject, string) {
	return subject.Subject{Topic: topic}, fmt.Sprintf("a permission was ignored because the claim %.100q %s", claim, why)
}

// part is a piece of the key of a right: text, or the name of a claim.
type part struct {
	text, claim string
	each        *eachClaim // nil unless the claim has [*]
}

// split splits the key of a right into its parts, without the * of a pattern. It also returns the
// right with a letter in the place of each claim. Without claims there are no parts.
func split(text string) (plain string, parts []part, ok bool) {
	if !strings.Contains(text, "${") {
		return text, nil, true
	}
	slash := strings.IndexByte(text[1:], '/')
	if slash < 0 || strings.Contains(text[:slash+1], "${") {
		return "", nil, false // only keys may have claims
	}
	head, rest := text[:slash+2], text[slash+2:]
	tail := ""
	if strings.HasSuffix(rest, "/*") {
		rest, tail = rest[:len(rest)-1], "*"
	}
	var b strings.Builder
	b.WriteString(head)
	hasEach := false // a second one would multiply the rights
	for {
		before, after, found := strings.Cut(rest, "${")
		if before != "" {
			parts = append(parts, part{text: before})
			b.WriteString(before)
		}
		if !found {
			b.WriteString(tail)
			return b.String(), parts, true
		}
		name, more, closed := strings.Cut(after, "}")
		each, ok := parseEach(name)
		isWellFormed := closed && name != "" && ok
		isSecondEach := each != nil && hasEach
		if !isWellFormed || isSecondEach {
			return "", nil, false
		}
		hasEach = hasEach || each != nil
		parts = append(parts, part{claim: name, each: each})
		b.WriteByte('x')
		rest = more
	}
}

// unescape turns a key's text, which was parsed before, into the key's bytes.
func unescape(text string) []byte {
	out := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if text[i] != '%' {
			out = append(out, text[i])
			continue
		}
		b, _ := strconv.ParseUint(text[i+1:i+3], 16, 8)
		out = append(out, byte(b))
		i += 2
	}
	return out
}
