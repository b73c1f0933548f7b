package wsedge_test

import (
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// wantAdvice fails unless the sentences contain want. If want is empty, there must be none.
func wantAdvice(t *testing.T, attempt string, sentences []string, want string) {
	t.Helper()
	got := strings.Join(sentences, "")
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("%s: got %q, want %q", attempt, got, want)
	}
}

func countPublishes(e *edgetest.Edge) *atomic.Int32 {
	written := new(atomic.Int32)
	e.Node.OnPublish = func(bridge.PublishRequest) (bridge.PublishResult, error) {
		written.Add(1)
		return bridge.PublishResult{}, nil
	}
	return written
}

func TestFirstOps(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	written := countPublishes(e)
	const pub, sub = `{"op":"pub","id":1,"subject":"/one/k"`, `{"op":"sub","id":1,"subject":"/one/*"`
	for _, c := range []struct{ op, answer, advice string }{
		{pub + `,"value":{"a":1}}`, "error", `"value": write "data"`},
		{pub + `,"Data":1}`, "error", `write "data"`},
		{pub + `,"dtaa":1}`, "error", `write "data"`},
		{pub + `,"base64":"AA=="}`, "error", `write "b64"`},
		{pub + `,"total":5}`, "error", "put the value into data"},
		{pub + `,"state":"paid"}`, "error", "put the value into data"},
		{pub + `,"since":2020}`, "error", "put the value into data"},
		{pub + `,"null":false}`, "error", "put the value into data"},
		{pub + `,"null":true,"payload":1}`, "error", `write "data"`},
		{pub + `,"data":1,"data":2}`, "error", "duplicate field"},
		{pub + `,"null":true}`, "acked", "send none of data"},
		{pub + `,"value":null}`, "acked", "send none of data"},
		{pub + `,"data":null}`, "acked", "does not delete"},
		{pub + `,"data":"{\"a\":1}"}`, "acked", "twice"},
		{pub + `,"text":"{\"a\":1}"}`, "acked", ""},
		{sub + `,"history":"1h"}`, "error", `"since":"1h"`},
		{sub + `,"offset":10}`, "subbed", `"resume" with the at`},
		{`{"op":"sub","subject":"/one/*/3"}`, "error", "at the end, and nowhere else"},
		{`{"op":"sub","subject":"/onne/*"}`, "error", "check its spelling"},
		{pub + `,"data":1,"key":"7"}`, "acked", "/topic/key"},
		{pub + `,"data":1,"acks":"all"}`, "acked", `write "ack"`},
		{pub + `,"mid":"m","ack":"kafka","edit":false,"headers":{}}`, "acked", ""},
		{`{"op":"pub","id":1,"subject":"/one/undefined","data":1}`, "acked", "not filled in"},
		{`{"op":"pub","id":1,"subject":"/one/k ","data":1}`, "acked", "remove it"},
		{`{"op":"pub","topic":"one","value":1}`, "error", `"topic": write "subject"`},
		{`{"op":"hold","subject":"/one/k","value":1}`, "error", `write "data"`},
		{`{"op":"hold","subject":"/one/k","previous":"/one/k/1"}`, "held", ""},
		{sub + `,"histroy":5}`, "subbed", `write "history"`},
		{sub + `,"conflateMs":5}`, "subbed", `write "conflate_ms"`},
		{sub + `,"fromBeginning":true}`, "subbed", "history, since or state"},
		{sub + `,"token":"x"}`, "subbed", `{"op":"auth"`},
		{sub + `,"filter":{"a":1}}`, "error", `"filter":"total>5"`},
		{sub + `,"history":1,"state":false,"left":true,"conflate_ms":0,"resume":null,"next":null}`, "subbed", ""},
		{`{"op":"sub","subject":"/one.*"}`, "error", "write /topic/*"},
		{`{"type":"subscribe","channel":"one"}`, "error", `"type": write "op"`},
		{`subscribe one`, "error", `{"op":"sub","subject":"/topic/*"}`},
		{`{"op":"auth","jwt":"x"}`, "error", `write "token"`},
		{`{"op":"auth","token":"x","subject":"/one/*"}`, "authed", "its fields are op, id, token, user"},
		{`{"op":"ping","ID":1}`, "pong", `write "id"`},
	} {
		client := e.Dial()
		client.Send("%s", c.op)
		m := client.Next()
		wrote := written.Swap(0) > 0
		if m.Op != c.answer || wrote != (c.answer == "acked") {
			t.Errorf("%s: %s, written: %v", c.op, m.Raw, wrote)
		}
		wantAdvice(t, c.op, append(m.Warnings, m.Message), c.advice)
		client.WS.CloseNow()
	}
}

func TestFirstRequests(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	written := countPublishes(e)
	const publish = "/publish?subject=/one/k"
	for _, c := range []struct {
		method, path, body string
		status             int
		advice             string
	}{
		{"POST", publish + "&value=5", "", 400, "send the value as the body"},
		{"POST", publish + "&state=paid", "", 400, "nothing was written"},
		{"POST", publish + "&_=1", "", 200, "does not delete"},
		{"POST", publish + "&mid=7", "1", 200, "Idempotency-Key"},
		{"POST", publish + "?ack=replicated", "1", 200, "& before each other"},
		{"POST", publish, "state=paid", 200, "is a form"},
		{"POST", publish, "{'a': 1}", 200, "not valid JSON"},
		{"POST", publish, `{"records":[{"value":1}]}`, 200, "envelope"},
		{"POST", publish, `{"key": "7", "value": 1}`, 200, "envelope"},
		{"POST", publish, `{"value":21.5}`, 200, ""},
		{"POST", publish, "null", 200, "does not delete"},
		{"POST", "/publish", `{"subject":"/one/k","data":1}`, 400, "only the value"},
		{"GET", "/history?subject=/one/*&last=1h", "", 400, "to start from a time"},
		{"GET", "/history?subject=/one/*&last=5", "", 400, "last needs the subject of one key"},
		{"GET", "/history?subject=/one/k&last=5&filter=a=1", "", 400, "last takes no filter"},
		{"GET", "/history?subject=/one/k&last=1001", "", 400, "from 1 to 1000"},
		{"GET", "/history?subject=/one/k&last=5&limit=3", "", 200, "limit was ignored"},
		{"GET", "/history?subject=/one/*&before=[[0,1,1]]", "", 400, "before needs the subject of one key"},
		{"GET", "/history?subject=/one/k&before=[[0,1,1]]&filter=a=1", "", 400, "before takes no filter"},
		{"GET", "/history?subject=/one/k&before=[[0,1,1]]&since=1h", "", 400, "send only one of them"},
		{"GET", "/history?subject=/one/k&before=[[0,1,1]]&resume=[[0,1,1]]", "", 400, "send only one of them"},
		{"GET", "/history?subject=/one/k&before=[[0,1,1]]&limit=1001", "", 400, "from 1 to 1000"},
		{"GET", "/history?subject=/one/k&before=undefined", "", 400, "for the first page, write last"},
		{"GET", "/history?subject=/one/k&before=[[0,1]]", "", 400, "before must be a list of positions"},
		{"GET", "/history?subject=/one/k&before=[[7,1,1]]", "", 400, "before names partition 7"},
		{"POST", publish, "hello", 200, ""},
		{"POST", "/publish?topic=one&key=k", "1", 400, "put the key into the subject"},
		{"DELETE", publish, "", 405, "to delete a key"},
		{"GET", "/history?subject=/one/*&history=5", "", 200, `write "limit"`},
		{"GET", "/history?subject=/one/*&filter=a=1&b=2", "", 200, "filter=a=1,b=2"},
		{"GET", "/history?subject=/one/*&access_token=x", "", 200, "Authorization: Bearer"},
		{"GET", "/history?subject=/one/*&K%C3%B6ln%0D%0A=1", "", 200, `"K\u00f6ln  "`},
		{"GET", "/history?subject=/one/*", "limit=1", 200, "curl -G"},
		{"GET", "/history?subject=/one/*&limit=1&_=5", "", 200, ""},
	} {
		resp, body := e.Request(c.method, c.path, strings.NewReader(c.body), "Content-Type", "application/x-www-form-urlencoded")
		wrote := written.Swap(0) > 0
		if resp.StatusCode != c.status || wrote != (c.method == "POST" && c.status == 200) {
			t.Errorf("%s: %d %s, written: %v", c.path, resp.StatusCode, body, wrote)
		}
		advice := resp.Header.Values("Tidewire-Warning")
		if c.status != 200 || strings.Contains(string(body), "warnings") {
			advice = append(advice, string(body))
		}
		wantAdvice(t, c.path+" "+c.body, advice, c.advice)
	}
	wantAdvice(t, "state", e.Source("", "subject", "/one/*", "state", "").Want("subbed").Warnings, "state=true")
	wantAdvice(t, "polyfill", e.Source("", "subject", "/one/*", "lastEventId", "").Want("subbed").Warnings, "")
}

// A WebSocket, an event stream and a history give the same advice.
func TestFirstSubjectsAndFilters(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	const event = `{"type":"A","paid":true,"coupon":"x","note":null,"tags":["a"],"who":{"city":"Ulm"},"log.level":"error"}`
	for topic, record := range map[string][2]string{
		"events": {"s1", event}, "quoted": {`"a/17"`, event}, "deep": {"anna/1", event}, "caps": {"EUR", "text"}, "structs": {`{"id":1}`, event},
		"colons": {"user:1", event}, "odd": {"s*", `{"data":{"type":"A or B"}}`},
	} {
		e.Node.SetTopic(topic, bridge.TopicView{Partitions: 1, Exposed: true})
		e.Node.Put(topic, 0, []byte(record[0]), []byte(record[1]))
	}
	for _, c := range []struct{ subject, filter, advice string }{
		{"/events/s*", "", "write /events/*, and narrow it with a filter such as key^=s."},
		{"/events/a/#", "", "write /events/a/*"},
		{"/events/+/x", "", "write /events/*"},
		{"/events/>", "", "write /events/*"},
		{"/events/**", "", "write /events/*"},
		{"/events/", "", "write /events/*"},
		{"/events", "", "write /events/*"},
		{"/events/* ", "", "remove it"},
		{"/events/*,/deep/*", "", "not a list"},
		{"/events/s1,s2", "", "key=a|b"},
		{"/events/s1|s2", "", "key=a|b"},
		{"/events/100017|100018", "", "key=a|b"},
		{"/events/*?state=true", "", "& before each other"},
		{"/events/${id}", "", "not filled in"},
		{"/quoted/a/17", "", `write /quoted/"a/17",`},
		{"/quoted/a/*", "", `write /quoted/"a/*,`},
		{"/structs/1", "", `/structs/{"id":1}`},
		{"/colons/user/*", "", "key^=user"},
		{"/deep/anna", "", "write /deep/anna/*"},
		{"/caps/eur", "", "write /caps/EUR"},
		{"/one/*", "type=A,B", "write type=A|B"},
		{"/one/*", "$.type=A", "write type,"},
		{"/events/*", "data.type=A", "write type,"},
		{"/events/*", `"type=A"`, "remove the quotes"},
		{"/events/*", "type=A OR B", "a=x|y"},
		{"/events/*", "paid=True", "a=true"},
		{"/events/*", "type=a", `has "A"`},
		{"/events/*", "tpye=A", "write type if"},
		{"/events/*", "city=Ulm", "write who.city if"},
		{"/events/*", "tags=a", "write tags[*]"},
		{"/events//s1", "", "single slash"},
		{"/caps/*", "kind=A", "no JSON fields"},

		{"/events/s2", "", ""},
		{"/deep/auth0|5f7c8ec7c33c6c004bbafe82/*", "", ""},
		{"/events/github|583231", "", ""},
		{"/events/later/*", "", ""},
		{`/quoted/"b"`, "", ""},
		{"/deep/ben", "", ""},
		{"/one", "", ""},
		{"/events/*", "kind=A", ""},
		{"/odd/s*", "data.type=A or B", ""},
		{"/one/*", `value.data.type="A or B",value.coupon`, ""},
		{"/events/*", "type=='B',coupon && log.level=info,note=x,!deleted,kind!=x", ""},
	} {
		query := "?" + url.Values{"subject": {c.subject}, "filter": {c.filter}}.Encode()
		attempt := c.subject + " " + c.filter
		client := e.Dial()
		client.Send(`{"op":"sub","subject":%q,"filter":%q}`, c.subject, c.filter)
		wantAdvice(t, "sub "+attempt, nextOp(client, "subbed").Warnings, c.advice)
		client.WS.CloseNow()
		stream := e.Source("", "subject", c.subject, "filter", c.filter)
		wantAdvice(t, "sse "+attempt, stream.Want("subbed").Warnings, c.advice)
		stream.Conn.Close()
		resp, _ := e.Request("GET", "/history"+query, nil)
		wantAdvice(t, "history "+attempt, resp.Header.Values("Tidewire-Warning"), c.advice)
	}
}

func TestFirstStateWithQuotedKeysThatAreNotCached(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	e.Node.SetTopic("old", bridge.TopicView{Partitions: 1, Exposed: true, State: true})
	e.Node.Old("old", 0, `"17"`)
	resp, _ := e.Request("GET", "/state?subject=/old/17", nil)
	wantAdvice(t, "state", resp.Header.Values("Tidewire-Warning"), `write /old/"17"`)
	wantAdvice(t, "sub", nextOp(e.DialTo("/ws?subject=/old/17", nil), "welcome", "subbed").Warnings, `write /old/"17"`)
}

func TestWarningsRevealNothingOfOtherSubjects(t *testing.T) {
	plain, tokens := edgetest.NewWithAuth(t, cache.Config{}, nil)
	hooked, hookedTokens, decider := edgetest.NewWithDecider(t, nil)
	decider.Says(func(q auth.Question) (auth.Decision, error) {
		return auth.Decision{Allow: q.Subject == "/one/7", For: edgetest.WaitTime}, nil
	})
	tokens.Give(t, "all", "anna", 0, "/one/*")
	tokens.Give(t, "own", "ben", 0, "/one/7")
	hookedTokens.Give(t, "hooked", "cem", 0, "/one/*")
	for _, c := range []struct {
		e             *edgetest.Edge
		token, advice string
	}{{plain, "all", "secret"}, {plain, "own", ""}, {hooked, "hooked", ""}} {
		c.e.Node.Put("one", 0, []byte(`{"id":"secret"}`), []byte(`{"salary":1}`))
		client := c.e.DialTo("/ws?subject=/one/7&filter=x=1", edgetest.Bearer(c.token))
		nextOp(client, "welcome")
		wantAdvice(t, c.token, nextOp(client, "subbed").Warnings, c.advice)
		resp, _ := c.e.RequestAs("GET", "/history?subject=/one/7&filter=x=1", c.token, "")
		wantAdvice(t, c.token, resp.Header.Values("Tidewire-Warning"), c.advice)
	}
}

func TestFirstCommandsOfAnSDK(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	written := countPublishes(e)
	c := e.Connected(false)
	reply := c.Call(`"rpc":{"method":"publish","data":{"subject":"/one/k","value":1}}`)
	if reply.Error == nil || written.Load() != 0 {
		t.Errorf("a publish with value: %+v", reply)
	}
	reply = c.Call(`"subscribe":{"channel":"/one/s*","data":{"histroy":1,"app":1}}`)
	for _, want := range []string{"write history", "write /one/*"} {
		wantAdvice(t, "subscribe", []string{string(reply.Subscribe.Data)}, want)
	}
}
