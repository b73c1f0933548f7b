package native

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

func TestOpsDecoded(t *testing.T) {
	for _, c := range []struct {
		text string
		ok   func(protocol.Op) bool
	}{
		{`{"op":"ping"}`, func(o protocol.Op) bool { return o.Kind == protocol.OpPing && o.ID == 0 }},
		{`{"op":"ping","id":9007199254740991}`, func(o protocol.Op) bool { return o.ID == 1<<53-1 }},
		{`{"\u006fp":"\u0070ing","later":[{}]}`, func(o protocol.Op) bool { return o.Kind == protocol.OpPing }},
		{`{"op":"auth","token":"x"}`, func(o protocol.Op) bool { return o.Token == "x" }},
		{`{"op":"sub","subject":"/a/b","history":-1,"conflate_ms":0,"resume":null}`, func(o protocol.Op) bool { return o.History == -1 && !o.Resumed && o.Conflate == 0 }},
		{`{"op":"sub","subject":"/a/b","conflate_ms":3600000}`, func(o protocol.Op) bool { return o.Conflate == time.Hour }},
		{`{"op":"sub","subject":"/a/*","resume":[]}`, func(o protocol.Op) bool { return o.Resumed && len(o.Resume) == 0 }},
		{`{"op":"sub","subject":"/a/*","resume":[ [3, 7,1233],[0,0,0] ]}`, func(o protocol.Op) bool {
			return len(o.Resume) == 2 && o.Resume[0].Partition == 0 && o.Resume[1] == protocol.PartitionPosition{Partition: 3, Position: bridge.Position{Epoch: 7, Seqno: 1233}}
		}},
		{`{"op":"pub","subject":"/a/b"}`, func(o protocol.Op) bool { return o.Value == nil && o.Ack == bridge.AckKafka }},
		{`{"op":"pub","subject":"/a","data":{"z": 1.50 ,"a":[null] },"ack":"replicated"}`, func(o protocol.Op) bool {
			return string(o.Value) == `{"z": 1.50 ,"a":[null] }` && o.Ack == bridge.AckReplicated && o.Subject.Key == nil
		}},
		{`{"op":"pub","subject":"/a/b","data":null}`, func(o protocol.Op) bool { return string(o.Value) == "null" }},
		{`{"op":"pub","subject":"/a/b","text":""}`, func(o protocol.Op) bool { return o.Value != nil && len(o.Value) == 0 }},
		{`{"op":"pub","subject":"/a/b","text":"\ud83d\ude00\n"}`, func(o protocol.Op) bool { return string(o.Value) == "😀\n" }},
		{`{"op":"pub","subject":"/a/b","b64":"/wA="}`, func(o protocol.Op) bool { return string(o.Value) == "\xff\x00" }},
		{`{"op":"pub","subject":"/a/b","mid":"` + strings.Repeat("m", 128) + `","headers":{"k":"v","q":""}}`, func(o protocol.Op) bool {
			return len(o.Mid) == 128 && len(o.Headers) == 2 && o.Headers[0].Key == "k" && string(o.Headers[0].Value) == "v" && o.Headers[1].Value != nil
		}},
	} {
		if op, err := DecodeOp([]byte(c.text)); err != nil || !c.ok(op) {
			t.Errorf("%s: %+v, %v", c.text, op, err)
		}
	}
}

func TestOpsRefused(t *testing.T) {
	for _, c := range []struct{ text, code string }{
		{``, protocol.CodeBadRequest}, {`x`, protocol.CodeBadRequest}, {`[]`, protocol.CodeBadRequest}, {`{"op":"ping"`, protocol.CodeBadRequest}, {`{"op":"ping"} x`, protocol.CodeBadRequest},
		{`{}`, protocol.CodeBadRequest}, {`{"op":1}`, protocol.CodeBadRequest}, {`{"op":"nope"}`, protocol.CodeBadRequest}, {`{"OP":"ping"}`, protocol.CodeBadRequest},
		{`{"op":"ping","op":"sub"}`, protocol.CodeBadRequest},
		{`{"op":"ping","id":0}`, protocol.CodeBadRequest}, {`{"op":"ping","id":-1}`, protocol.CodeBadRequest}, {`{"op":"ping","id":9007199254740992}`, protocol.CodeBadRequest},
		{`{"op":"ping","id":1.0}`, protocol.CodeBadRequest}, {`{"op":"ping","id":"1"}`, protocol.CodeBadRequest}, {`{"op":"ping","id":18446744073709551617}`, protocol.CodeBadRequest},
		{`{"op":"auth"}`, protocol.CodeBadRequest}, {`{"op":"auth","token":1}`, protocol.CodeBadRequest},
		{`{"op":"sub"}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":7}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"a"}`, protocol.CodeBadSubject},
		{`{"op":"sub","subject":"/a/\ud800"}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"/a/\udc00\ud800"}`, protocol.CodeBadRequest},
		{`{"op":"sub","subject":"/a","history":-2}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"/a","history":"1"}`, protocol.CodeBadRequest},
		{`{"op":"sub","subject":"/a","conflate_ms":3600001}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"/a","conflate_ms":-1}`, protocol.CodeBadRequest},
		{`{"op":"sub","subject":"/a","resume":{}}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"/a","resume":[1]}`, protocol.CodeBadRequest},
		{`{"op":"sub","subject":"/a","resume":[[1,2]]}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"/a","resume":[[1,2,3,4]]}`, protocol.CodeBadRequest},
		{`{"op":"sub","subject":"/a","resume":[[1,2,-3]]}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"/a","resume":[[1,2,3.5]]}`, protocol.CodeBadRequest},
		{`{"op":"sub","subject":"/a","resume":[[1,2,3],[1,2,4]]}`, protocol.CodeBadRequest}, {`{"op":"sub","subject":"/a","resume":[[4294967296,2,3]]}`, protocol.CodeBadRequest},
		{`{"op":"sub","subject":"/a","resume":[` + strings.Repeat("[0,0,0],", 20000) + `[1,1,1]]}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a/*"}`, protocol.CodeBadSubject}, {`{"op":"pub","subject":"/a","data":1,"text":"x"}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","text":1}`, protocol.CodeBadRequest}, {`{"op":"pub","subject":"/a","text":"\ud800"}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","b64":"//"}`, protocol.CodeBadRequest}, {`{"op":"pub","subject":"/a","b64":"_w=="}`, protocol.CodeBadRequest}, {`{"op":"pub","subject":"/a","b64":"/w\n=="}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","sent":5}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","sent":0}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","sent":"5"}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","tried":[1,2]}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","sent":5,"tried":3}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","sent":5,"tried":[1]}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","sent":5,"tried":[2,1]}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","sent":5,"tried":[1,2,3]}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":"m","sent":5,"tried":[-1,2]}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","mid":""}`, protocol.CodeBadRequest}, {`{"op":"pub","subject":"/a","mid":"` + strings.Repeat("m", 129) + `"}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","ack":"all"}`, protocol.CodeBadRequest}, {`{"op":"pub","subject":"/a","ack":""}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","headers":[]}`, protocol.CodeBadRequest}, {`{"op":"pub","subject":"/a","headers":{"a":1}}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","headers":{"a":"","\u0061":""}}`, protocol.CodeBadRequest}, {`{"op":"pub","subject":"/a","headers":{"tidewire-mid":"x"}}`, protocol.CodeBadRequest},
		{`{"op":"pub","subject":"/a","data":` + strings.Repeat("[", 20000) + strings.Repeat("]", 20000) + `}`, protocol.CodeBadRequest},
	} {
		op, err := DecodeOp([]byte(c.text))
		if err == nil {
			t.Errorf("%.100s was accepted as %+v", c.text, op)
			continue
		}
		if err.Code != c.code || err.Message == "" {
			t.Errorf("%.100s: %v", c.text, err)
		}
	}
	_, err := DecodeOp([]byte(`{"op":"nope","id":7}`))
	if err.ID != 7 {
		t.Errorf("the answer to op 7 has id %d", err.ID)
	}
}

func TestSeveralOpsInAFrame(t *testing.T) {
	frame := []byte("\n {\"op\":\"ping\",\n \"id\":1}\r\n\n{\"op\":\"ping\",\"id\":2} {}\nrubbish\n{\"op\":\"}\\\"\"}\n{\"op\":\"ping\"")
	var got []string
	for len(frame) > 0 {
		var text []byte
		if text, frame = NextOp(frame); len(text) > 0 {
			got = append(got, string(text))
		}
	}
	want := []string{"{\"op\":\"ping\",\n \"id\":1}", `{"op":"ping","id":2} {}`, "rubbish", `{"op":"}\""}`, `{"op":"ping"`}
	if strings.Join(got, "|") != strings.Join(want, "|") {
		t.Errorf("%q", got)
	}
}

// Whatever a client sends, decoding ends, and each op is valid or gets an error that can be sent.
func FuzzOp(f *testing.F) {
	f.Add([]byte(`{"op":"sub","id":1,"subject":"/a/b","history":3,"resume":[[1,2,3]]}` + "\n" + `{"op":"ping"}`))
	f.Add([]byte(`{"op":"pub","subject":"/a/b","data":{"x":"\ud83d\ude00"},"headers":{"a":"b"},"mid":"m","ack":"kafka"}`))
	f.Add([]byte(`{"op":"pub","subject":"/a","mid":"m","sent":1800000000000,"tried":[0,1799999999000]}`))
	f.Add([]byte(`{"op":"pub","subject":"/a","b64":"/w=="}`))
	f.Add([]byte(`{"op":"hold","id":1,"subject":"/a/b","text":""}`))
	f.Add([]byte("{\n{\n{"))
	f.Fuzz(func(t *testing.T, frame []byte) {
		total := 0
		for len(frame) > 0 {
			text, rest := NextOp(frame)
			if len(rest) >= len(frame) {
				t.Fatal("no progress")
			}
			total += len(text)
			frame = rest
			if len(text) == 0 {
				continue
			}
			op, err := DecodeOp(text)
			if err != nil {
				if err.Code == "" || err.Message == "" {
					t.Fatalf("%q: %v", text, err)
				}
				out := Append(nil, err)
				if payload := out[len(out)-wsframe.Len(out):]; !utf8.Valid(payload[4:]) && utf8.Valid(text) {
					t.Fatalf("%q: an answer that is not UTF-8: %q", text, out)
				}
				continue
			}
			if !json.Valid(text) || op.Kind == 0 || op.ID > maxID || len(op.Mid) > protocol.MaxMid {
				t.Fatalf("%q: %+v", text, op)
			}
			if op.Subject.Topic != "" && op.Subject.String() != op.Text {
				t.Fatalf("%q: %+v", text, op)
			}
		}
	})
}
