package explain

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/explain/report"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// Explanations with real nodes are tested in cmd/tidectl.

// plain is a node that decodes nothing, and has applied every record.
type plain struct{}

func (plain) Decode(_ context.Context, _ port.TopicPartition, records []port.Record) []port.Record {
	return records
}

func (plain) Locate(_ port.TopicPartition, o port.Offset) (port.Position, port.Offset) {
	return port.Position{Epoch: 1, Seqno: 1}, o + 1
}

func explaining(t *testing.T, text string, r *bridge.Record) *explanation {
	asked, err := subject.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return &explanation{Node: &Node{Config: &config.Config{}, Inspector: plain{}, Encoder: native.NewFrameEncoder(nil)}, asked: asked, user: "anna", record: r}
}

// Anna is not connected. The sentence blamed a mapping that she does not use.
func TestARecordNeedNotBeInEveryMapping(t *testing.T) {
	for _, c := range []struct {
		asked string
		mine  [][]byte
		want  report.Cause
	}{
		{"/orders/17", [][]byte{[]byte("42/17")}, report.NoSession},
		{"/mine/42/17", [][]byte{[]byte("42/17")}, report.NoSession},
		{"/couriers/5/17", [][]byte{[]byte("42/17")}, report.NoSubject},
		{"/orders/17", nil, report.NoSubject},
	} {
		e, room := explaining(t, c.asked, &bridge.Record{Key: []byte("17"), Value: []byte(`{"customer":42}`)}), maxFrames
		e.show("orders", [][]byte{e.record.Key}, "", &room)
		e.show("couriers", nil, "they lack value.courier", &room)
		e.show("mine", c.mine, "they lack value.customer", &room)
		if e.withoutSessions(); e.Cause != c.want {
			t.Errorf("%s: %s, want %s: %s", c.asked, e.Cause, c.want, e.Sentence)
		}
	}
}

// With Avro keys and no registry, the sentence was that the record had never been written.
func TestKeysThatAreNotDecoded(t *testing.T) {
	for other, want := range map[string]report.Cause{port.Withheld: report.Unreadable, "\x00\x00\x00\x00\x07\x22": report.Unreadable, "18": report.NotFound} {
		e := explaining(t, "/orders/17", nil)
		s := &search{Node: e.Node, topic: "orders", key: e.asked.Key, byKey: true, matches: func(*bridge.Record) bool { return false }}
		if err := s.look(t.Context(), &bridge.Fetched{Records: []bridge.Record{{Key: []byte(port.Withheld)}, {Key: []byte(other)}}}); err != nil {
			t.Fatal(err)
		}
		if e.notFound(s); e.Cause != want {
			t.Errorf("%q: %s, want %s: %s", other, e.Cause, want, e.Sentence)
		}
	}
}

// The sentence denied a record that Kafka may have under a key that was not decoded, or in the part that was not read.
func TestADecodedKeyIsDeniedOnlyWhereItWasSought(t *testing.T) {
	const never = " It was never written, or it was removed."
	for want, s := range map[string]*search{
		`No record of orders has the decoded key "17".` + never:                                               {},
		`The state of orders has no row with the decoded key "17".` + never:                                   {inState: true, stopped: context.DeadlineExceeded},
		`No record of orders has the decoded key "17", unless it is one of the 1 whose keys are not decoded.`: {undecoded: 1},
	} {
		e := explaining(t, "/orders/17", nil)
		e.Config.SchemaKeys = map[string]bool{"orders": true}
		s.Node, s.topic, s.key, s.byKey, s.other, s.read = e.Node, "orders", e.asked.Key, true, []byte("18"), 2
		if e.notFound(s); e.Sentence != want {
			t.Errorf("got %s\nwant %s", e.Sentence, want)
		}
	}
}

func TestOnlyAKeyInKafkasFormGetsAdviceOnItsSpelling(t *testing.T) {
	const form = " Write a key as subjects have it, such as /orders/18, and not as Kafka has it."
	for key, want := range map[string]bool{`{"id":17}`: true, `"17"`: true, "Struct{id=17}": true, "17": false, "a/17": false} {
		s := &search{topic: "orders", key: []byte(key), other: []byte("18")}
		if got := s.likelyReason(); (got == form) != want {
			t.Errorf("%s:%s", key, got)
		}
	}
}

func TestTheSentenceHasTheWorstFindingAndWhatWasNotChecked(t *testing.T) {
	type session = wsedge.InquiredSession
	type subs = []wsedge.InquiredSubscription
	all := wsedge.InquiredSubscription{Subject: "/orders/*", Covers: "/orders/17", State: true}
	refusal := func(subject string) *wsedge.Refusal {
		return &wsedge.Refusal{Subject: subject, Code: "forbidden", Message: "no"}
	}
	badSubject := func(subject string) *wsedge.Refusal {
		return &wsedge.Refusal{Subject: subject, Code: "bad_subject", Message: "no"}
	}
	served := session{ID: "a", User: "anna", MayRead: true, Subscriptions: subs{all}}
	for _, c := range []struct {
		name      string
		other     session // Anna has this session besides the one that is served.
		unlisted  int
		want      report.Cause
		beginning string
	}{
		{"served", session{MayRead: true, Subscriptions: subs{all}}, 0, report.Sent, "Nothing holds"},
		{"without permission", session{Refused: refusal("/orders/*")}, 0, report.Refused, "The subscription of anna (session b) to /orders/* was refused with forbidden. The token"},
		{"refused beside another subscription", session{MayRead: true, Refused: refusal("/orders/*"), Subscriptions: subs{{Subject: "/orders/5"}}}, 0, report.Refused, "The subscription"},
		{"refused, but served otherwise", session{MayRead: true, Refused: refusal("/orders/17"), Subscriptions: subs{all}}, 0, report.Sent, "Nothing holds"},
		{"refused another record", session{MayRead: true, Refused: refusal("/orders/5")}, 0, report.NotSubscribed, "The subscription"},
		{"refused another topic", session{MayRead: true, Refused: refusal("/prices/*")}, 0, report.NotSubscribed, "The subscription"},
		{"refused an invalid subject", session{MayRead: true, Refused: refusal("orders")}, 0, report.Refused, "The subscription of anna (session b) to orders"},
		{"refused an unreadable op", session{MayRead: true, Refused: refusal("")}, 0, report.NotSubscribed, "The app of anna (session b) subscribes to none of the record's subjects, and has sent an op that could not be read."},
		{"refused a misspelt topic", session{MayRead: true, Refused: badSubject("/order/*")}, 0, report.NotSubscribed, "The subscription of anna (session b) to /order/* was refused with bad_subject. The node answered: no."},
		{"a retired topic beside another subscription", session{MayRead: true, Refused: badSubject("/retired/*"), Subscriptions: subs{{Subject: "/orders/5"}}}, 0, report.Elsewhere, "The app of anna (session b) subscribes to /orders/5"},
		{"an unreadable op beside another subscription", session{MayRead: true, Refused: refusal(""), Subscriptions: subs{{Subject: "/orders/5"}}}, 0, report.Elsewhere, "The app of anna (session b) subscribes to /orders/5"},
		{"an invalid key beside another subscription", session{MayRead: true, Refused: badSubject("/orders/%"), Subscriptions: subs{{Subject: "/orders/5"}}}, 0, report.Refused, "The subscription of anna (session b) to /orders/%"},
		{"has forgotten refusals", session{MayRead: true, ForgotRefusals: true}, 0, report.NotSubscribed, "This answer is incomplete: session b has had more"},
		{"has not asked", session{}, 0, report.Forbidden, "The token of anna (session b)"},
		{"not subscribed", session{MayRead: true}, 0, report.NotSubscribed, "The app of anna (session b)"},
		{"more sessions", served, 3, report.Sent, "This answer is incomplete: only 2 of the 5 sessions on n1 were checked. Nothing holds"},
	} {
		e, room := explaining(t, "/orders/17", &bridge.Record{Key: []byte("17"), Value: []byte("{}")}), maxFrames
		e.show("orders", [][]byte{e.record.Key}, "", &room)
		c.other.ID, c.other.User = "b", "anna"
		answer := wsedge.InquiryAnswer{Sessions: []session{served, c.other}, All: 2 + c.unlisted}
		e.judgeAnswers([]bridge.NodeID{"n1"}, []wsedge.InquiryAnswer{answer}, []error{nil})
		if strings.HasSuffix(e.Sentence, " The record reaches 1 of the 2 sessions.") != (c.want != report.Sent) {
			t.Errorf("%s: the sentence must say if only some sessions get the record: %s", c.name, e.Sentence)
		}
		merged := report.Report{Cause: report.NoSession, Sentence: "No session."}
		merged.Merge(&e.Report)
		if e.Cause != c.want || !strings.HasPrefix(e.Sentence, c.beginning) || merged.Sentence != e.Sentence {
			t.Errorf("%s: %s, want %s: %s\nmerged: %s", c.name, e.Cause, c.want, e.Sentence, merged.Sentence)
		}
	}
}

func TestTheExampleOfAKeyIsDecoded(t *testing.T) {
	s := &search{Node: explaining(t, "/orders/17", nil).Node, matches: func(*bridge.Record) bool { return false }}
	records := []bridge.Record{{Key: []byte(port.Withheld)}, {Key: []byte("18")}, {Key: []byte(port.Withheld)}}
	if err := s.look(t.Context(), &bridge.Fetched{Records: records}); err != nil || string(s.other) != "18" {
		t.Errorf("the example is %q: %v", s.other, err)
	}
}

// Headers did not count, so an inquiry could be longer than nodes accept, and all seemed unreachable.
func TestInquiriesAreShort(t *testing.T) {
	e := explaining(t, "/orders/17", &bridge.Record{Value: []byte("{}"), Headers: []bridge.Header{{Key: "h", Value: bytes.Repeat([]byte("x"), 1<<20)}}})
	var keys [][]byte
	for i := range 16 {
		keys = append(keys, fmt.Append(nil, i))
	}
	room := maxFrames
	e.show("mine", keys, "", &room)
	if n := len(e.inquiry()); n > 2*maxFrames || e.topics[0].frames[0] == nil {
		t.Errorf("the inquiry has %d bytes, and its first frame %d", n, len(e.topics[0].frames[0]))
	}
}

func TestValueThatIsNotJSONPointsToFormats(t *testing.T) {
	for _, c := range []struct {
		value  string
		format native.Format
		want   bool
	}{
		{"\x08\x96\x01", native.FormatByContent, true},
		{"\x08paidT", native.FormatByContent, true}, // Avro is often valid UTF-8.
		{`{"a":1}`, native.FormatByContent, false},
		{"\x08\x96\x01", native.FormatBinary, false},
	} {
		e := explaining(t, "/orders/17", &bridge.Record{Value: []byte(c.value)})
		e.Config.Formats = map[string]native.Format{"orders": c.format}
		e.describe(&search{Node: e.Node, topic: "orders"})
		if facts := fmt.Append(nil, e.Record); bytes.Contains(facts, []byte("orders=protobuf:TYPE")) != c.want {
			t.Errorf("%q: %s", c.value, facts)
		}
	}
}
