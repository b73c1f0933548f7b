package ledger

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge/port"
)

func sampleRevocations() RevocationSet {
	s := make(RevocationSet)
	s.Revoke(&RevokeOp{Now: 1, Revocations: []port.Revocation{
		{By: port.BySubject, Value: "alice", At: 1_700_000_000_000, Until: 1_702_592_000_000, Reason: "left the company"},
		{By: port.BySubject, Value: "bob", At: 0, Until: 2},
		{By: port.ByTokenID, Value: "alice", At: 5, Until: 5},
		{By: port.ByTokenID, Value: strings.Repeat("é", port.MaxRevocationValue/2), At: 7, Until: port.MaxUnixMs, Reason: strings.Repeat("r", port.MaxRevocationReason)},
	}})
	return s
}

func subject(v string, at, until int64) port.Revocation {
	return port.Revocation{By: port.BySubject, Value: v, At: at, Until: until, Reason: ""}
}
func tokenID(v string, at, until int64) port.Revocation {
	return port.Revocation{By: port.ByTokenID, Value: v, At: at, Until: until, Reason: ""}
}

func TestWhichTokensAreRevoked(t *testing.T) {
	ms := func(v int64) time.Time { return time.UnixMilli(v) }
	alice := []*RevokeOp{{Now: 1000, Revocations: []port.Revocation{subject("alice", 1000, 5000)}}}
	id := []*RevokeOp{{Now: 1000, Revocations: []port.Revocation{tokenID("t1", 1000, 5000)}}}
	for name, c := range map[string]struct {
		ops   []*RevokeOp
		token port.Token
		want  bool
	}{
		"none at all":                  {nil, port.Token{Subject: "alice"}, false},
		"issued before":                {alice, port.Token{Subject: "alice", IssuedAt: ms(999)}, true},
		"issued at that moment":        {alice, port.Token{Subject: "alice", IssuedAt: ms(1000)}, true},
		"issued after":                 {alice, port.Token{Subject: "alice", IssuedAt: ms(1001)}, false},
		"does not say when":            {alice, port.Token{Subject: "alice"}, true},
		"of somebody else":             {alice, port.Token{Subject: "alic", IssuedAt: ms(1)}, false},
		"of nobody":                    {alice, port.Token{IssuedAt: ms(1)}, false},
		"subject is another's id":      {id, port.Token{Subject: "t1", IssuedAt: ms(1)}, false},
		"id is another's subject":      {alice, port.Token{ID: "alice", IssuedAt: ms(1)}, false},
		"by id":                        {id, port.Token{Subject: "alice", ID: "t1", IssuedAt: ms(1)}, true},
		"by id, issued after":          {id, port.Token{ID: "t1", IssuedAt: ms(9000)}, true},
		"another id":                   {id, port.Token{Subject: "alice", ID: "t2", IssuedAt: ms(1)}, false},
		"by id, though alice is newer": {append(slices.Clone(alice), id...), port.Token{Subject: "alice", ID: "t1", IssuedAt: ms(9000)}, true},
		"the later time counts":        {append(slices.Clone(alice), &RevokeOp{Now: 1, Revocations: []port.Revocation{subject("alice", 1100, 4000)}}), port.Token{Subject: "alice", IssuedAt: ms(1100)}, true},
		"an earlier time takes nothing back": {append(slices.Clone(alice), &RevokeOp{Now: 1, Revocations: []port.Revocation{subject("alice", 900, 4000)}}),
			port.Token{Subject: "alice", IssuedAt: ms(1000)}, true},
		"an earlier end takes nothing back": {append(slices.Clone(alice), &RevokeOp{Now: 1, Revocations: []port.Revocation{subject("alice", 900, 1500)}}, &RevokeOp{Now: 5000}),
			port.Token{Subject: "alice", IssuedAt: ms(1000)}, true},
		"kept to its last moment": {append(slices.Clone(alice), &RevokeOp{Now: 5000}), port.Token{Subject: "alice"}, true},
		"expired":                 {append(slices.Clone(alice), &RevokeOp{Now: 5001}), port.Token{Subject: "alice"}, false},
		"expired when it came":    {[]*RevokeOp{{Now: 5001, Revocations: alice[0].Revocations}}, port.Token{Subject: "alice"}, false},
	} {
		s := make(RevocationSet)
		for _, o := range c.ops {
			if !s.Revoke(o) {
				t.Errorf("%s: refused", name)
			}
		}
		if got := s.Has(c.token); got != c.want {
			t.Errorf("%s: revoked is %v", name, got)
		}
	}
}

func TestRevocationsAreBounded(t *testing.T) {
	s := make(RevocationSet)
	full := &RevokeOp{}
	for i := range port.MaxRevocations {
		full.Revocations = append(full.Revocations, tokenID(fmt.Sprint(i), 0, int64(10+i)))
	}
	if !s.Revoke(full) || len(s) != port.MaxRevocations {
		t.Fatalf("%d are kept", len(s))
	}
	if s.Revoke(&RevokeOp{Revocations: []port.Revocation{tokenID("one more", 0, 10)}}) || len(s) != port.MaxRevocations {
		t.Error("a full set accepts another revocation")
	}
	if !s.Revoke(&RevokeOp{Revocations: []port.Revocation{tokenID("7", 3, 100_000)}}) || s[revocationKey{port.ByTokenID, "7"}].until != 100_000 {
		t.Error("a full set does not accept a longer time for a revocation that it has")
	}
	if !s.Revoke(&RevokeOp{Now: 11, Revocations: []port.Revocation{tokenID("one more", 0, 11)}}) || len(s) != port.MaxRevocations || !s.Has(port.Token{ID: "one more"}) {
		t.Error("an expired revocation still takes a place")
	}
	b := EncodeSnapshot(nil, s)
	if _, got, _, err := DecodeSnapshot(b); err != nil || !maps.Equal(got, s) {
		t.Errorf("the full set is not restored from its snapshot: %d revocations, %v", len(got), err)
	}
}

func TestValidateRevocation(t *testing.T) {
	for want, r := range map[string]port.Revocation{
		"":              subject(strings.Repeat("x", port.MaxRevocationValue), 0, port.MaxUnixMs),
		"by subject or": {Value: "x"},
		"is empty":      subject("", 1, 2),
		"257 bytes":     subject(strings.Repeat("x", port.MaxRevocationValue+1), 1, 2),
		"129 bytes":     {By: port.BySubject, Value: "x", At: 1, Until: 2, Reason: strings.Repeat("x", port.MaxRevocationReason+1)},
		"not UTF-8":     tokenID("\xff", 1, 2),
		"kept until":    tokenID("x", 2, 1),
		"unix milli":    tokenID("x", -1, 1),
		"the times":     tokenID("x", 1, port.MaxUnixMs+1),
	} {
		if err := r.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v", r, err)
		}
	}
}

// revokedTwin is the simplest implementation of the set: for each key it keeps every revocation
// since the first.
type revokedTwin []struct {
	by    port.RevokeBy
	value string
	said  []port.Revocation
}

func (w *revokedTwin) revoke(o *RevokeOp) {
	*w = slices.DeleteFunc(*w, func(k struct {
		by    port.RevokeBy
		value string
		said  []port.Revocation
	}) bool {
		return !slices.ContainsFunc(k.said, func(r port.Revocation) bool { return r.Until >= o.Now })
	})
next:
	for _, r := range o.Revocations {
		if r.Until < o.Now {
			continue
		}
		for i := range *w {
			if k := &(*w)[i]; k.by == r.By && k.value == r.Value {
				k.said = append(k.said, r)
				continue next
			}
		}
		*w = append(*w, struct {
			by    port.RevokeBy
			value string
			said  []port.Revocation
		}{r.By, r.Value, []port.Revocation{r}})
	}
}

func (w revokedTwin) has(t port.Token) bool {
	for _, k := range w {
		for _, r := range k.said {
			if r.By == port.ByTokenID && t.ID == r.Value || r.By == port.BySubject && t.Subject == r.Value && (t.IssuedAt.IsZero() || t.IssuedAt.UnixMilli() <= r.At) {
				return true
			}
		}
	}
	return false
}

// The same entries make the same set on every node, also on one that restores a snapshot in
// between, and it revokes the same tokens as a list of all revocations.
func TestRevocationsAgainstTwin(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var nodes [2]RevocationSet
		nodes[0], nodes[1] = make(RevocationSet), make(RevocationSet)
		var twin revokedTwin
		names := rapid.SampledFrom([]string{"a", "b", "c"})
		times := rapid.Int64Range(0, 20)
		for range rapid.IntRange(1, 30).Draw(t, "entries") {
			o := &RevokeOp{Now: times.Draw(t, "now")}
			for range rapid.IntRange(0, 2).Draw(t, "revocations") {
				at := times.Draw(t, "at")
				o.Revocations = append(o.Revocations, port.Revocation{
					By: rapid.SampledFrom([]port.RevokeBy{port.BySubject, port.ByTokenID}).Draw(t, "by"), Value: names.Draw(t, "value"),
					At: at, Until: at + times.Draw(t, "kept"), Reason: rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "reason"),
				})
			}
			ops, err := DecodeEntry(encodeOps([]Op{o}))
			if err != nil || !reflect.DeepEqual(ops, []Op{o}) {
				t.Fatalf("%v: %+v", err, ops)
			}
			nodes[0].Revoke(o)
			nodes[1].Revoke(ops[0].(*RevokeOp))
			twin.revoke(o)
			if rapid.Bool().Draw(t, "snapshot") {
				b := EncodeSnapshot(nil, nodes[0])
				_, again, _, err := DecodeSnapshot(b)
				if err != nil || !bytes.Equal(EncodeSnapshot(nil, again), b) {
					t.Fatalf("snapshot: %v", err)
				}
				if again == nil {
					again = make(RevocationSet)
				}
				nodes[1] = again
			}
			if !maps.Equal(nodes[0], nodes[1]) {
				t.Fatalf("the nodes differ: %v, %v", nodes[0], nodes[1])
			}
			if len(nodes[0]) != len(twin) {
				t.Fatalf("%d keys, the twin has %d", len(nodes[0]), len(twin))
			}
			for _, v := range []string{"", "a", "b", "c"} {
				for i := int64(-1); i <= 21; i++ {
					tok := port.Token{Subject: v, IssuedAt: time.UnixMilli(i)}
					if i < 0 {
						tok.IssuedAt = time.Time{}
					}
					byID := tok
					byID.Subject, byID.ID = "", v
					for _, tok := range []port.Token{tok, byID} {
						if got, want := nodes[0].Has(tok), twin.has(tok); got != want {
							t.Fatalf("%+v: revoked is %v, the twin says %v", tok, got, want)
						}
					}
				}
			}
		}
	})
}

// mustRevoke applies operations that could be decoded.
func mustRevoke(t *testing.T, o *RevokeOp) {
	s := make(RevocationSet)
	s.Revoke(o)
	for _, r := range s.List() {
		tok := port.Token{Subject: r.Value}
		if r.By == port.ByTokenID {
			tok = port.Token{ID: r.Value}
		}
		if err := r.Validate(); err != nil || r.Until < o.Now || !s.Has(tok) {
			t.Fatalf("%+v: %v", r, err)
		}
	}
	if len(s) > port.MaxRevocations {
		t.Fatalf("%d are kept", len(s))
	}
}

// The snapshots of all formats that releases have stored must give the same state as then.
func TestSnapshotFormats(t *testing.T) {
	text, err := os.ReadFile("testdata/snapshots.txt")
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")[1:]
	if err != nil || len(lines) != snapshotRecovery-1 {
		t.Fatalf("%d snapshots: %v", len(lines), err)
	}
	for _, line := range lines {
		var old, want []byte
		_, err := fmt.Sscanf(line, "%x %x", &old, &want)
		if err != nil {
			t.Fatal(err)
		}
		for _, b := range [][]byte{old, want} {
			ledgers, revoked, known, err := DecodeSnapshot(b)
			if err != nil || !bytes.Equal(EncodeSnapshot(ledgers, revoked, known...), want) {
				t.Errorf("format %d gives another state: %v", b[0], err)
			}
			for n := range b {
				_, _, _, err := DecodeSnapshot(b[:n])
				if err == nil {
					t.Fatalf("format %d: cut at %d of %d bytes is accepted", b[0], n, len(b))
				}
			}
		}
	}
	list := sampleRevocations().List()
	for name, l := range map[string][]port.Revocation{"twice": {list[0], list[0]}, "out of order": {list[1], list[0]}} {
		if _, _, _, err := DecodeSnapshot(appendRevocations(encodeLedgers([]byte{snapshotRevocations}, nil), l)); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
