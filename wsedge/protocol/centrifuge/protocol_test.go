package centrifuge

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

var encodings = map[string]Encoding{"json": JSON, "protobuf": Protobuf}

// inFrame writes commands, given as JSON, as a client with an encoding does.
func (e Encoding) inFrame(t testing.TB, commands ...string) []byte {
	t.Helper()
	if e == JSON {
		return []byte(strings.Join(commands, "\n"))
	}
	var frame []byte
	for _, text := range commands {
		c, _ := cf.NewJSONCommandDecoder([]byte(text)).Decode()
		if c == nil {
			t.Fatalf("not a command: %s", text)
		}
		b, err := cf.NewProtobufCommandEncoder().Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		frame = append(frame, b...)
	}
	return frame
}

// session returns the protocol of a new session with an SDK that uses this encoding.
func (e Encoding) session() *Protocol {
	r := httptest.NewRequest("GET", "/connection/websocket", nil)
	if e == Protobuf {
		r.Header.Set("Sec-WebSocket-Protocol", Subprotocol)
	}
	return New(r, nil)
}

func at(partition int32, epoch bridge.Epoch, seqno bridge.Seqno) protocol.PartitionPosition {
	return protocol.PartitionPosition{Partition: partition, Position: bridge.Position{Epoch: epoch, Seqno: seqno}}
}

// Each command becomes the right op, in both encodings.
func TestCommands(t *testing.T) {
	prices := protocol.Subject{Kind: protocol.TopicPattern, Topic: "prices"}
	k := protocol.Subject{Kind: protocol.KeySubject, Topic: "prices", Key: []byte("k")}
	for _, c := range []struct {
		command string
		want    protocol.Op // without its id
		kind    command
	}{
		{`{"id":1,"connect":{"token":"t","name":"js","subs":{"a":{}}}}`, protocol.Op{Kind: protocol.OpConnect, Token: "t"}, connect},
		{`{"id":1,"connect":{}}`, protocol.Op{Kind: protocol.OpConnect}, connect},
		{`{"id":2,"subscribe":{"channel":"/prices/k","flag":1}}`, protocol.Op{Kind: protocol.OpSub, Text: "/prices/k", Subject: k, Replace: true}, subscribe},
		{`{"id":2,"subscribe":{"channel":"/prices/k"}}`, protocol.Op{Kind: protocol.OpSub, Text: "/prices/k", Subject: k, Replace: true, Reconnects: true}, subscribe},
		{`{"id":2,"subscribe":{"channel":"3:/prices/*","flag":1,"data":{"history":5,"conflate_ms":250,"mine":[1]}}}`,
			protocol.Op{Kind: protocol.OpSub, Text: "3:/prices/*", Subject: prices, OnlyPartition: 4, Replace: true, History: 5, Conflate: 250 * time.Millisecond}, subscribe},
		{`{"id":2,"subscribe":{"channel":"/prices/k","flag":3,"recover":true,"epoch":"3.7.12,0.5.1","offset":100234}}`,
			protocol.Op{Kind: protocol.OpSub, Text: "/prices/k", Subject: k, Replace: true, Strict: true, Resumed: true, IgnoreUnknown: true, Resume: []protocol.PartitionPosition{at(3, 7, 12), at(0, 5, 1)}, NextOffset: 100234}, subscribe},
		{`{"id":2,"subscribe":{"channel":"/prices/k","flag":1,"recover":true,"epoch":"xyz","offset":1}}`, protocol.Op{Kind: protocol.OpSub, Text: "/prices/k", Subject: k, Replace: true}, subscribeForeign},
		{`{"id":2,"subscribe":{"channel":"/prices/k","flag":1,"epoch":"xyz"}}`, protocol.Op{Kind: protocol.OpSub, Text: "/prices/k", Subject: k, Replace: true}, subscribe},
		{`{"id":3,"unsubscribe":{"channel":"/prices/k"}}`, protocol.Op{Kind: protocol.OpUnsub, Text: "/prices/k", Subject: k}, unsubscribe},
		{`{"id":4,"publish":{"channel":"/prices/k","data":{"a": 1}}}`, protocol.Op{Kind: protocol.OpPub, Text: "/prices/k", Subject: k, Value: []byte(`{"a": 1}`)}, publish},
		{`{"id":4,"rpc":{"method":"publish","data":{"subject":"/prices/k","mid":"m","ack":"replicated","text":"x"}}}`,
			protocol.Op{Kind: protocol.OpPub, Text: "/prices/k", Subject: k, Value: []byte("x"), Mid: "m", Ack: bridge.AckReplicated}, rpc},
		{`{"id":4,"rpc":{"method":"partitions","data":{"subject":"/prices/*"}}}`, protocol.Op{Kind: protocol.OpPartitions, Text: "/prices/*", Subject: prices}, rpc},
		{`{"id":5,"history":{"channel":"/prices/k","limit":-1,"reverse":true}}`, protocol.Op{Kind: protocol.OpHistory, Text: "/prices/k", Subject: k, History: maxPast, Reverse: true}, history},
		{`{"id":5,"history":{"channel":"/prices/k","limit":9,"since":{"offset":7,"epoch":"0.1.1"}}}`,
			protocol.Op{Kind: protocol.OpHistory, Text: "/prices/k", Subject: k, History: 9, Resumed: true, IgnoreUnknown: true, Resume: []protocol.PartitionPosition{at(0, 1, 1)}, NextOffset: 7}, history},
		{`{"id":6,"refresh":{"token":"u"}}`, protocol.Op{Kind: protocol.OpAuth, Token: "u"}, refresh},
		{`{"id":7,"sub_refresh":{"channel":"/prices/k","token":"u"}}`, protocol.Op{Kind: protocol.OpPing}, subRefresh},
		{`{"send":{"data":1}}`, protocol.Op{}, other},
		{`{"id":9,"send":{"data":1}}`, protocol.Op{}, other},
		{`{}`, protocol.Op{}, other},
	} {
		for name, e := range encodings {
			frame := e.inFrame(t, c.command, `{"id":77,"refresh":{"token":"next"}}`)
			p := e.session()
			op, rest, oe := p.Next(frame, p.Encoding == Protobuf)
			if oe != nil {
				t.Errorf("%s, %s: %v", name, c.command, oe)
				continue
			}
			next, rest, oe := p.Next(rest, p.Encoding == Protobuf)
			if oe != nil || next.Token != "next" || len(rest) > 0 {
				t.Errorf("%s: after %s came %+v %v", name, c.command, next, oe)
			}
			for i := range frame { // the op must not refer to the frame
				frame[i] = '#'
			}
			if command(op.ID&commandOf) != c.kind {
				t.Errorf("%s, %s: kind %x", name, c.command, op.ID>>32)
			}
			if op.ID, op.Timeout = 0, 0; !reflect.DeepEqual(op, c.want) {
				t.Errorf("%s, %s:\n got %+v\nwant %+v", name, c.command, op, c.want)
			}
		}
	}
}

// After code 112 an SDK with getState asks the app for a position again, without an error. If the
// positions are always wrong, the app must get an error, even if each one is different. Apps that
// return a good position in time, and other channels, are not affected.
func TestPositionsThatAreRefusedAgainAndAgain(t *testing.T) {
	for name, e := range encodings {
		p := e.session()
		ask := func(channel string, offset int) uint64 {
			t.Helper()
			op, _, oe := p.Next(e.inFrame(t, fmt.Sprintf(`{"id":1,"subscribe":{"channel":%q,"recover":true,"epoch":"0.5.17","offset":%d,"flag":3}}`, channel, offset)), p.Encoding == Protobuf)
			if oe != nil {
				t.Fatal(oe)
			}
			return op.ID
		}
		refuse := func(channel string, offset int) uint32 {
			t.Helper()
			return e.replies(t, p.Append(nil, &protocol.Error{ID: ask(channel, offset), Subject: channel, Code: protocol.CodeUnrecoverable, Message: "gone"}))[0].Error.Code
		}
		for i := range 3 * maxTries {
			same, changing, want := refuse("/prices/same", 17), refuse("/prices/changing", 17+i), uint32(112)
			if i%(maxTries+1) == maxTries {
				want = 107
			}
			if same != want || changing != want {
				t.Errorf("%s: %d and %d at the %d. time, want %d", name, same, changing, i+1, want)
			}
			if i%maxTries == maxTries-1 {
				p.latest = new(subscription)
				p.Append(nil, protocol.Subbed{ID: ask("/prices/other", i), Subject: "/prices/other"})
			}
			if code := refuse("/prices/other", i); code != 112 {
				t.Errorf("%s: %d at the %d. time for a channel with good positions", name, code, i+1)
			}
		}
	}
}

// Each wrong command gets an error with the code on which SDKs act.
func TestRefused(t *testing.T) {
	for command, want := range map[string]string{
		`{"id":1,"subscribe":{"channel":"prices"}}`:                                                      `102`,
		`{"id":1,"subscribe":{"channel":"x:/prices/k"}}`:                                                 `102`,
		`{"id":1,"subscribe":{"channel":"03:/prices/k"}}`:                                                `102`,
		`{"id":1,"subscribe":{"channel":"/prices/k","type":1}}`:                                          `107`,
		`{"id":1,"subscribe":{"channel":"/prices/k","tf":{"op":"eq"}}}`:                                  `107`,
		`{"id":1,"subscribe":{"channel":"/prices/k","data":{"history":"x"}}}`:                            `107`,
		`{"id":1,"subscribe":{"channel":"/prices/k","recover":true,"epoch":"0.1.1,0.1.1","flag":2}}`:     `107`,
		`{"id":1,"subscribe":{"channel":"/prices/k","recover":true,"epoch":"xyz","offset":17,"flag":3}}`: `107`,
		`{"id":1,"subscribe":{"channel":"/prices/k","recover":true,"flag":3}}`:                           `107`,
		`{"id":1,"history":{"channel":"/prices/k","since":{"epoch":"other"}}}`:                           `112`,
		`{"id":1,"history":{"channel":"/prices/k","reverse":true,"since":{"epoch":"0.1.1"}}}`:            `107`,
		`{"id":1,"publish":{"channel":"/prices/*","data":1}}`:                                            `102`,
		`{"id":1,"publish":{"channel":"3:/prices/k","data":1}}`:                                          `102`,
		`{"id":1,"rpc":{"method":"publish","data":{"subject":"/prices/k","headers":1}}}`:                 `107`,
		`{"id":1,"rpc":{"method":"partitions","data":{"topic":"prices"}}}`:                               `107`,
		`{"id":1,"rpc":{"method":"other"}}`:                                                              `108`,
		`{"id":1,"presence":{"channel":"/prices/k"}}`:                                                    `108`,
		`{"id":1,"presence_stats":{"channel":"/prices/k"}}`:                                              `108`,
		`{"id":1}`: `108`,
	} {
		for name, e := range encodings {
			p := e.session()
			op, _, oe := p.Next(e.inFrame(t, command), p.Encoding == Protobuf)
			if oe == nil {
				t.Errorf("%s, %s: accepted as %+v", name, command, op)
				continue
			}
			r := e.replies(t, p.Append(nil, oe))[0]
			if r.Id != 1 || fmt.Sprint(r.Error.GetCode()) != want || r.Error.Message == "" {
				t.Errorf("%s, %s: %+v, want %s", name, command, r, want)
			}
		}
	}
	// These frames cannot be answered, so the session must end.
	for _, c := range []struct {
		e     Encoding
		frame string
	}{
		{JSON, `{"id":1,`}, {JSON, `[]`}, {JSON, `{"subscribe":{"channel":"/a/b"}}`}, {Protobuf, "\x05\x08\x01"}, {Protobuf, "\xff"}, {Protobuf, "\x02\x08\xff"},
		{JSON, `{"id":1,"connect":{"subs":{"a":{"epoch":"` + strings.Repeat("x", maxCommand) + `"}}}}`},
		{Protobuf, string(Protobuf.inFrame(t, `{"id":1,"connect":{"token":"`+strings.Repeat("x", maxCommand)+`"}}`))},
	} {
		p := c.e.session()
		if op, rest, oe := p.Next([]byte(c.frame), p.Encoding == Protobuf); oe == nil || oe.ID != 0 || rest != nil || len(p.Append(nil, oe)) > 0 {
			t.Errorf("%.60q: %+v %v", c.frame, op, oe)
		}
	}
	// But data may be long.
	for name, e := range encodings {
		if _, _, oe := e.session().Next(e.inFrame(t, `{"id":1,"publish":{"channel":"/a/b","data":"`+strings.Repeat("x", maxCommand)+`"}}`), e == Protobuf); oe != nil {
			t.Error(name, oe)
		}
	}
}

// replies decodes frames as a client does.
func (e Encoding) replies(t testing.TB, frames []byte) (all []*cf.Reply) {
	t.Helper()
	for len(frames) > 0 {
		n := wsframe.Len(frames)
		payload := wsframe.Payload(frames[:n])
		if e == JSON && (frames[0] != wsframe.Text || !utf8.Valid(payload) || strings.ContainsAny(string(payload), "\r\n")) || e == Protobuf && frames[0] != wsframe.Binary {
			t.Fatalf("a frame that no SDK can read: %.200q", frames[:n])
		}
		frames = frames[n:]
		d := cf.ReplyDecoder(cf.NewJSONReplyDecoder(payload))
		if e == Protobuf {
			d = cf.NewProtobufReplyDecoder(payload)
		}
		r, err := d.Decode()
		if err != nil {
			t.Fatalf("%.200q: %v", payload, err)
		}
		all = append(all, r)
	}
	return all
}

// Each message becomes the right reply, in both encodings. want has it as JSON.
func TestReplies(t *testing.T) {
	id := func(kind command) uint64 { return uint64(kind) | 5 }
	for _, c := range []struct {
		m    protocol.Message
		want string
	}{
		{protocol.Authed{ID: id(connect)}, `{"id":5,"connect":{"client":"s1","version":"tidewire","ping":25}}`},
		{protocol.Authed{ID: id(connect), Expires: 1, RenewAt: 1}, `{"id":5,"connect":{"client":"s1","version":"tidewire","expires":true,"ttl":1,"ping":25}}`},
		{protocol.Authed{ID: id(refresh), RenewAt: 1}, `{"id":5,"refresh":{"client":"s1","version":"tidewire","expires":true,"ttl":1}}`},
		{protocol.Subbed{ID: id(subscribe), At: protocol.Vector{at(3, 7, 1229), at(0, 1, 2)}}, `{"id":5,"subscribe":{"recoverable":true,"epoch":"3.7.1229,0.1.2","positioned":true}}`},
		{protocol.Subbed{ID: id(subscribe), At: protocol.Vector{at(3, 7, 1)}, Resumed: true}, `{"id":5,"subscribe":{"recoverable":true,"epoch":"3.7.1","recovered":true,"positioned":true,"was_recovering":true}}`},
		{protocol.Subbed{ID: id(subscribe), At: protocol.Vector{at(3, 7, 1)}, Resumed: true, Gap: "evicted"}, `{"id":5,"subscribe":{"recoverable":true,"epoch":"3.7.1","positioned":true,"was_recovering":true}}`},
		{protocol.Subbed{ID: id(subscribeForeign), At: protocol.Vector{at(3, 7, 1)}}, `{"id":5,"subscribe":{"recoverable":true,"epoch":"3.7.1","positioned":true,"was_recovering":true}}`},
		{protocol.Unsubbed{ID: id(unsubscribe), Subject: "/a/b", Reason: "asked"}, `{"id":5,"unsubscribe":{}}`},
		{protocol.Unsubbed{Subject: "/a/b", Reason: "forbidden"}, `{"push":{"channel":"/a/b","unsubscribe":{"code":2000,"reason":"forbidden"}}}`},
		{protocol.Unsubbed{Subject: "/a/b", Reason: "moved", Again: true}, `{"push":{"channel":"/a/b","unsubscribe":{"code":2500,"reason":"moved"}}}`},
		{protocol.Acked{ID: id(publish)}, `{"id":5,"publish":{}}`},
		{protocol.Acked{ID: id(rpc), Result: bridge.PublishResult{Partition: 3, Offset: 9, Duplicate: true}}, `{"id":5,"rpc":{"data":{"op":"acked","partition":3,"offset":9,"duplicate":true}}}`},
		{protocol.Partitions{ID: id(rpc), Count: 12}, `{"id":5,"rpc":{"data":{"partitions":12}}}`},
		{protocol.Pong{ID: id(subRefresh)}, `{"id":5,"sub_refresh":{}}`},
		{&protocol.Error{ID: id(unsubscribe), Code: protocol.CodeNotSubscribed}, `{"id":5,"unsubscribe":{}}`},
		{&protocol.Error{ID: id(connect), Code: protocol.CodeUnauthenticated, Message: "m"}, `{"id":5,"error":{"code":101,"message":"m"}}`},
		{&protocol.Error{ID: id(connect), Code: protocol.CodeUnauthenticated, Message: "m", Expired: true}, `{"id":5,"error":{"code":109,"message":"m"}}`},
		{&protocol.Error{ID: id(refresh), Code: protocol.CodeUnauthenticated, Message: "m", Expired: true}, `{"id":5,"error":{"code":100,"message":"m","temporary":true}}`},
		{&protocol.Error{ID: id(subscribe), Code: protocol.CodeForbidden, Message: "m"}, `{"id":5,"error":{"code":103,"message":"m"}}`},
		{&protocol.Error{ID: id(subscribe), Code: protocol.CodeForbidden, Message: "m", Retry: time.Second}, `{"id":5,"error":{"code":100,"message":"m","temporary":true}}`},
		{&protocol.Error{ID: id(publish), Code: protocol.CodeRateLimited, Message: "m", Retry: time.Second}, `{"id":5,"error":{"code":111,"message":"m","temporary":true}}`},
		{protocol.Live{Subject: "/a/b"}, ``}, {protocol.Heartbeat{}, ``}, {protocol.Expiring{}, ``}, {protocol.Bye{}, ``},
	} {
		for name, e := range encodings {
			p := e.session()
			if b := p.Append(nil, protocol.Welcome{Session: "s1", Heartbeat: 25_000}); len(b) > 0 {
				t.Fatalf("before connect came %q", b)
			}
			message := c.m
			if m, ok := message.(protocol.Subbed); ok { // its vector is sorted
				_, _ = p.Begin(&protocol.Op{Subject: protocol.Subject{Kind: protocol.KeySubject}}, m.At)
				m.At = slices.Clone(m.At)
				protocol.SortVector(m.At)
				message = m
			}
			got := ""
			for _, r := range e.replies(t, p.Append(nil, message)) {
				b, _ := cf.NewJSONReplyEncoder().Encode(r)
				got += strings.Replace(string(b), "null", "[]", 1) // an empty list is none in Protobuf
			}
			if got != c.want {
				t.Errorf("%s, %T:\n got %s\nwant %s", name, c.m, got, c.want)
			}
		}
	}
	for name, e := range encodings {
		if r := e.replies(t, e.AppendPing(nil)); len(r) != 1 || !reflect.DeepEqual(r[0], &cf.Reply{}) {
			t.Errorf("%s: the ping is %+v", name, r)
		}
	}
}

func frameOf(r bridge.Record) []byte {
	return native.NewFrameEncoder(nil).AppendMsg(nil, bridge.TopicPartition{Topic: "t", Partition: 3}, r, bridge.Position{Epoch: 7, Seqno: 9}, bridge.Position{}, false)
}

// Every value arrives as it was written, and headers are tags.
func TestPublications(t *testing.T) {
	headers := []bridge.Header{{Key: "a", Value: []byte("1")}, {Key: "b", Value: []byte("\xff")}, {Key: "c"}}
	for _, c := range []struct {
		r        bridge.Record
		channel  string
		json     string
		protobuf string
		tags     string
	}{
		{bridge.Record{Key: []byte("k"), Value: []byte("{\"a\":\r\n1}"), Timestamp: 5}, "/t/k", `{"a":  1}`, "{\"a\":\r\n1}", `map[tidewire-ts:5]`},
		{bridge.Record{Key: []byte("k"), Value: []byte("a\nü\"")}, "/t/*", `"a\nü\""`, "a\nü\"", `map[tidewire-subject:/t/k tidewire-ts:0]`},
		{bridge.Record{Key: []byte("k"), Value: []byte("\xff")}, "/t/k", `{"b64":"/w=="}`, "\xff", `map[tidewire-ts:0]`},
		{bridge.Record{Value: []byte{}}, "/t", `""`, "", `map[tidewire-ts:0]`},
		{bridge.Record{Headers: headers}, "/t", `null`, "", `map[a:1 b:/w== c: tidewire-null:true tidewire-ts:0]`},
	} {
		for name, e := range encodings {
			r := e.replies(t, e.AppendPublication(nil, c.channel, frameOf(c.r), 99))[0]
			want := c.json
			if e == Protobuf {
				want = c.protobuf
			}
			if pub := r.Push.Pub; r.Push.Channel != c.channel || string(pub.Data) != want || pub.Offset != 100 || fmt.Sprint(pub.Tags) != c.tags {
				t.Errorf("%s, %q: %q %+v", name, c.r.Value, pub.Data, r.Push)
			}
		}
	}
	// A record that is too large for phones comes without its value.
	large := frameOf(bridge.Record{Key: []byte("k"), Value: []byte(`"` + strings.Repeat("x", MaxFrame) + `"`)})
	for name, e := range encodings {
		frame := e.AppendPublication([]byte("before"), "/t/*", large, 99)[len("before"):]
		pub := e.replies(t, frame)[0].Push.Pub
		if pub.Tags[tagLarge] != "true" || pub.Tags[tagSubject] != "/t/k" || len(frame) > 200 || pub.Offset != 100 {
			t.Errorf("%s: %d bytes, %.200v", name, len(frame), pub)
		}
	}
}

// A page is encoded by hand, and must be the reply that the library reads and writes.
func TestPage(t *testing.T) {
	record := frameOf(bridge.Record{Key: []byte("k"), Value: []byte("{\"a\":\n1}")})
	const pub = `{"data":{"a":%s1},"offset":%d,"tags":{"tidewire-ts":"0"}}`
	for name, e := range encodings {
		for records := range 3 {
			m := protocol.Past{ID: uint64(history) | 5, Subject: "/t/k", At: protocol.Vector{at(3, 7, 1)}, NextOffset: 8}
			var pubs []string
			m.Read = func(emit func(protocol.PastRecord) *protocol.Error) *protocol.Error {
				for i := range records {
					pubs = append(pubs, fmt.Sprintf(pub, map[Encoding]string{JSON: " "}[e], i+1))
					if oe := emit(protocol.PastRecord{Frame: record, Offset: bridge.Offset(i)}); oe != nil {
						return oe
					}
				}
				return nil
			}
			frame, oe := e.Page(&m, MaxFrame)
			if oe != nil {
				t.Fatal(oe)
			}
			b, _ := cf.NewJSONReplyEncoder().Encode(e.replies(t, frame)[0])
			got := strings.Replace(string(b), "null", "[]", 1) // An empty list is none in Protobuf.
			if want := `{"id":5,"history":{"publications":[` + strings.Join(pubs, ",") + `],"epoch":"3.7.1","offset":8}}`; got != want {
				t.Errorf("%s:\n got %s\nwant %s", name, got, want)
			}
		}
	}
}

// Whatever a client sends, each command becomes an op, an error that can be answered, or the end of
// the session.
func FuzzNext(f *testing.F) {
	for _, command := range []string{
		`{"id":1,"connect":{"token":"t"}}`, `{"id":2,"subscribe":{"channel":"/a/b","recover":true,"epoch":"0.1.2,1.2.3","offset":4,"data":{"history":1}}}`,
		`{"id":3,"publish":{"channel":"/a/b","data":[1]}}`, `{"id":3,"rpc":{"method":"publish","data":{"subject":"/a"}}}`, `{"id":4,"history":{"channel":"1:/a/*","since":{"epoch":"0.1.1"}}}`, `{}`, `{"subscribe":{"channel":"a"}}`,
		`{"id":2,"subscribe":{"channel":"/a/*","recover":true,"epoch":"0.1.2/x","tf":{"key":"value.a.b","cmp":"gte","val":"1e3"},"data":{"left":true}}}`,
		`{"id":2,"subscribe":{"channel":"/a/*","tf":{"op":"or","nodes":[{"op":"not","nodes":[{"key":"h","cmp":"in","vals":["","b"]}]},{"key":"tidewire-subject","cmp":"sw","val":"/a"},{"key":"h","cmp":"nex"}]}}}`,
	} {
		f.Add(false, JSON.inFrame(f, command, command))
		f.Add(true, Protobuf.inFrame(f, command, command))
	}
	f.Fuzz(func(t *testing.T, binary bool, frame []byte) {
		e := JSON
		if binary {
			e = Protobuf
		}
		p := e.session()
		for steps := 0; len(frame) > 0; steps++ {
			op, rest, oe := p.Next(frame, p.Encoding == Protobuf)
			if len(rest) >= len(frame) {
				t.Fatal("no progress")
			}
			frame = rest
			switch {
			case oe != nil && oe.ID == 0:
				if rest != nil || len(p.Append(nil, oe)) > 0 {
					t.Fatalf("the session continues after %v", oe)
				}
			case oe != nil:
				if r := e.replies(t, p.Append(nil, oe)); len(r) != 1 || r[0].Id == 0 || r[0].Error.GetCode() < 100 {
					t.Fatalf("%v is answered with %v", oe, r)
				}
			case op.Kind != 0 && uint32(op.ID) == 0:
				t.Fatalf("%+v cannot be answered", op)
			case op.Filter != nil && op.Filter.Size() > filter.MaxNodes:
				t.Fatalf("%v has %d conditions", op.Filter, op.Filter.Size())
			case op.Resumed:
				again := protocol.Op{}
				if !readPosition(&again, string(appendEpoch(nil, op.Resume)), uint64(op.NextOffset)) || !reflect.DeepEqual(again.Resume, op.Resume) {
					t.Fatalf("%v is read as %v", op.Resume, again.Resume)
				}
			}
		}
	})
}

// Whatever a record holds, clients can restore its value from both encodings.
func FuzzPublication(f *testing.F) {
	f.Add([]byte("k"), []byte(`{"a": "\n"}`), "h", []byte("v"))
	f.Add([]byte("\xff\"\\"), []byte("\xff"), "\xff", []byte("\xfe"))
	f.Add([]byte("k"), []byte("\x00\x00\x00\x00\x01a"), "h", []byte("v"))
	f.Fuzz(func(t *testing.T, key, value []byte, hk string, hv []byte) {
		if len(key) > 1000 || len(value) > 1000 || len(hk)+len(hv) > 1000 {
			return
		}
		frame := frameOf(bridge.Record{Key: key, Value: value, Headers: []bridge.Header{{Key: hk, Value: hv}}})
		got := Protobuf.replies(t, Protobuf.AppendPublication(nil, "/t/*", frame, 1))[0].Push.Pub.Data
		bare := strings.Trim(strings.TrimPrefix(string(value), "\ufeff"), " \t\r\n") // white space around JSON is left out
		if string(got) != string(value) && (string(got) != bare || !json.Valid(got)) {
			t.Errorf("%q became %q", value, got)
		}
		data := JSON.replies(t, JSON.AppendPublication(nil, "/t/*", frame, 1))[0].Push.Pub.Data
		var text string
		var b64 struct{ B64 string }
		switch {
		case !utf8.Valid(value) || strings.HasPrefix(string(value), "\x00"):
			_ = json.Unmarshal(data, &b64)
			raw, _ := base64.StdEncoding.DecodeString(b64.B64)
			text = string(raw)
		case json.Unmarshal(data, &text) == nil:
		default:
			return // JSON, as it is
		}
		var was string
		if text != string(value) && (json.Unmarshal(value, &was) != nil || was != text) && !strings.HasPrefix(string(value), "\ufeff") {
			t.Errorf("%q became %q", value, data)
		}
	})
}
