package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
	"github.com/tidewire/tidewire/internal/testutil/leaktest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/wsedge/filter"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// waitTime limits every wait and every command. It is long because machines are shared: a wait that
// succeeds ends early.
const waitTime = time.Minute

// result is a running command, with what it has printed.
type result struct {
	out, err printed.Text
	cancel   context.CancelFunc
	code     chan int
}

func startCmd(t *testing.T, vars map[string]string, in io.Reader, args ...string) *result {
	return startCmdIn(context.Background(), vars, in, args...)
}

func startCmdIn(ctx context.Context, vars map[string]string, in io.Reader, args ...string) *result {
	ctx, cancel := context.WithTimeout(ctx, waitTime)
	r := &result{cancel: cancel, code: make(chan int, 1)}
	go func() {
		r.code <- run(ctx, args, env{in: in, out: &r.out, err: &r.err, get: func(n string) string { return vars[n] }})
		cancel()
	}()
	return r
}

func (r *result) wait(t *testing.T, code int) {
	t.Helper()
	if got := <-r.code; got != code {
		t.Fatalf("exit code %d, want %d\nout: %s\nerr: %s", got, code, r.out.String(), r.err.String())
	}
}

// eventually waits for a condition.
var eventually = wait.Within(waitTime)

func cluster(t *testing.T, nodes int) (*tidewiretest.Cluster, map[string]string) {
	cl := &tidewiretest.Cluster{}
	if err := cl.Start(nodes); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl, map[string]string{"TIDECTL_NODES": strings.Join(cl.Addrs(), ",")}
}

func TestSubEndsAfterN(t *testing.T) {
	cl, vars := cluster(t, 1)
	for i := range 5 {
		cl.Append("/prices/EURUSD", 0, i)
	}
	r := startCmd(t, vars, nil, "sub", "/prices/EURUSD", "-n", "2", "-history", "3", "-vector")
	r.wait(t, exitOK)
	want := `{"op":"msg","subject":"/prices/EURUSD","pos":[0,1,3],"prev":[1,2],"ts":1700000000003,"data":2}
{"op":"msg","subject":"/prices/EURUSD","pos":[0,1,4],"prev":[1,3],"ts":1700000000004,"data":3}
`
	if r.out.String() != want || r.err.String() != "tidectl: /prices/EURUSD reached [[0,1,4]]\n" {
		t.Fatalf("out %s\nerr %s", r.out.String(), r.err.String())
	}
	r = startCmd(t, vars, nil, "sub", "/prices/EURUSD", "-n", "1", "-resume", "[[0,1,4]]", "-o", "value")
	r.wait(t, exitOK)
	if r.out.String() != "4\n" {
		t.Fatalf("out %s", r.out.String())
	}
}

// A record is one line, whatever line breaks its JSON has. Text stays as it is.
func TestSubPrintsOneLineARecord(t *testing.T) {
	text := "a\nb"
	indented := &tidewire.Record{Data: json.RawMessage("{\n  \"a\": \"x\\ny\"\r\n}"), Frame: []byte("{\"op\":\"msg\",\"data\":{\n  \"a\": \"x\\ny\"\r\n}}")}
	for _, c := range []struct {
		record *tidewire.Record
		value  bool
		want   string
	}{
		{indented, false, `{"op":"msg","data":{   "a": "x\ny"  }}` + "\n"},
		{indented, true, `{   "a": "x\ny"  }` + "\n"},
		{&tidewire.Record{Text: &text}, true, "a\nb\n"},
	} {
		var out bytes.Buffer
		p := &printer{out: bufio.NewWriter(&out), value: c.value, endless: true}
		if err := p.record(c.record); err != nil || out.String() != c.want {
			t.Errorf("%q, %v; want %q", out.String(), err, c.want)
		}
	}
}

// With -state, sub prints the newest record of each key, and then each change.
func TestSubWithState(t *testing.T) {
	cl, vars := cluster(t, 1)
	for i := range 5 {
		cl.Append(fmt.Sprintf("/orders/%d", i%2), 0, i)
	}
	r := startCmd(t, vars, nil, "sub", "/orders/*", "-state", "-n", "3", "-o", "value")
	eventually(t, "the state", func() bool { return r.out.String() == "3\n4\n" })
	cl.Append("/orders/0", 0, 5)
	if r.wait(t, exitOK); r.out.String() != "3\n4\n5\n" {
		t.Errorf("out %s\nerr %s", r.out.String(), r.err.String())
	}
}

func TestSubReportsAStaleState(t *testing.T) {
	cl, vars := cluster(t, 1)
	cl.Append("/orders/1", 0, 1)
	r := startCmd(t, vars, nil, "sub", "/orders/*", "-state")
	eventually(t, "the state", func() bool { return r.out.String() != "" })
	cl.Node(0).Send(`{"op":"stale","subject":"/orders/*","behind_ms":3600000}`)
	eventually(t, "the warning", func() bool { return strings.Contains(r.err.String(), "/orders/*: stale, 1h") })
	cl.Node(0).Send(`{"op":"fresh","subject":"/orders/*"}`)
	eventually(t, "its end", func() bool { return strings.Contains(r.err.String(), "/orders/*: live again") })
	r.cancel()
	r.wait(t, exitOK)
}

func TestSubWithFilter(t *testing.T) {
	cl, vars := cluster(t, 1)
	for i, state := range []string{"open", "paid", "open"} {
		cl.Append(fmt.Sprintf("/orders/%d", i), 0, map[string]string{"state": state})
	}
	r := startCmd(t, vars, nil, "sub", "/orders/*", "-filter", "state=open", "-left", "-history", "2", "-n", "4")
	eventually(t, "the records before", func() bool { return strings.Count(r.out.String(), "\n") == 3 })
	cl.Append("/orders/0", 0, map[string]string{"state": "paid"})
	r.wait(t, exitOK)
	for i, want := range []string{`/orders/0",.*"open"`, `/orders/1",.*"left":true`, `/orders/2",.*"open"`, `/orders/0",.*"null":true,"left":true`} {
		if line := strings.Split(r.out.String(), "\n")[i]; !regexp.MustCompile(want).MatchString(line) {
			t.Errorf("line %d is %s, not %s", i, line, want)
		}
	}
	// The node checks the filter, and tidectl prints the node's error.
	r = startCmd(t, vars, nil, "sub", "/orders/*", "-filter", "total>many")
	r.wait(t, exitFailed)
	if _, err := filter.Parse("total>many"); !strings.Contains(r.err.String(), err.Error()) {
		t.Errorf("err %s", r.err.String())
	}
	r = startCmd(t, vars, nil, "sub", "/orders/*", "-left")
	if r.wait(t, exitUsage); !strings.Contains(r.err.String(), "-filter") {
		t.Errorf("err %s", r.err.String())
	}
}

// If a key was deleted while the connection was interrupted, sub prints a line for it as for any
// other change.
func TestSubWithStatePrintsWhatIsGone(t *testing.T) {
	cl, vars := cluster(t, 1)
	cl.Append("/orders/1", 0, 1)
	r := startCmd(t, vars, nil, "sub", "/orders/*", "-state", "-n", "2")
	eventually(t, "the state", func() bool { return r.out.String() != "" })
	cl.Node(0).Stop()
	cl.AppendRaw("/orders/1", 0, `"null":true`)
	if err := cl.Node(0).Start(); err != nil {
		t.Fatal(err)
	}
	r.wait(t, exitOK)
	if _, gone, _ := strings.Cut(r.out.String(), "\n"); !strings.HasPrefix(gone, `{"op":"msg","subject":"/orders/1",`) || !strings.HasSuffix(gone, `"null":true}`+"\n") {
		t.Errorf("out %s", r.out.String())
	}
}

// When its node stops, sub continues at the next one. After Ctrl-C it ends without an error.
func TestSubSurvivesANodesDeath(t *testing.T) {
	cl, vars := cluster(t, 2)
	r := startCmd(t, vars, nil, "sub", "/a/*", "/b", "-o", "value")
	eventually(t, "both are subscribed", func() bool { return len(cl.Ops()) == 2 })
	cl.Append("/a/k", 0, "one")
	cl.Append("/b", 0, "first")
	eventually(t, "the first records", func() bool { // the client knows of both subscriptions then
		return strings.Contains(r.out.String(), "one") && strings.Contains(r.out.String(), "first")
	})
	cl.Node(0).Stop()
	cl.Append("/a/k", 0, "two")
	cl.Append("/b", 0, "three")
	eventually(t, "the others", func() bool {
		return strings.Contains(r.out.String(), "two") && strings.Contains(r.out.String(), "three")
	})
	r.cancel()
	r.wait(t, exitOK)
	if n := strings.Count(r.out.String(), "\n"); n != 4 {
		t.Fatalf("%d lines: %s", n, r.out.String())
	}
	if !strings.Contains(r.err.String(), "/a/*: continued on n2, no records missed") {
		t.Fatalf("err: %s", r.err.String())
	}
}

func TestSubReportsLostRecords(t *testing.T) {
	cl := &tidewiretest.Cluster{}
	cl.OnOp = func(op *tidewiretest.Op) any {
		return map[string]any{"op": "subbed", "id": op.ID, "subject": op.Subject, "at": [][]int{{0, 2, 0}}, "recovered": false,
			"gap": "evicted", "lost": []any{map[string]any{"partition": 0, "from": []int{1, 2}, "to": []int{1, 9}}}}
	}
	if err := cl.Start(1); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	r := startCmd(t, nil, nil, "sub", "/a", "-resume", "[[0,1,1]]", "-nodes", cl.Addrs()[0])
	eventually(t, "the loss is reported", func() bool {
		return strings.Contains(r.err.String(), "records are lost (evicted); missing [0,1,2] to [0,1,9]")
	})
	r.cancel()
	r.wait(t, exitOK)
}

func TestSubSince(t *testing.T) {
	for flag, want := range map[string]string{"1d": `"86400s"`, "2027-01-15T09:00:00+01:00": "1800000000000", "1800000000": "1800000000000", "0": "0"} {
		cl, vars := cluster(t, 1)
		r := startCmd(t, vars, nil, "sub", "/a", "-since", flag)
		// This node ignores since, as a real one does with a time that it cannot read.
		eventually(t, "the note", func() bool { return strings.Contains(r.err.String(), "start later than -since (since_unsupported)") })
		r.cancel()
		r.wait(t, exitOK)
		got := string(cl.Ops()[0].Since)
		if got != want {
			t.Errorf("-since %s sends %s, want %s", flag, got, want)
		}
	}
}

func TestSubReportsALimitedLast(t *testing.T) {
	cl := &tidewiretest.Cluster{OnOp: func(op *tidewiretest.Op) any {
		return map[string]any{"op": "subbed", "id": op.ID, "subject": op.Subject, "at": [][3]uint64{{0, 1, 9}}, "last_limited": "index"}
	}}
	if err := cl.Start(1); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	r := startCmd(t, nil, nil, "sub", "/a/k", "-last", "5", "-nodes", cl.Addrs()[0])
	eventually(t, "the note", func() bool { return strings.Contains(r.err.String(), "than -last has found (last_index)") })
	r.cancel()
	r.wait(t, exitOK)
}

func TestPub(t *testing.T) {
	cl, vars := cluster(t, 1)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"/chat", `{"a": 1}`}, `"data":{"a":1}`},
		{[]string{"/chat", "hello there"}, `"text":"hello there"`},
		{[]string{"/chat", "--text", "12"}, `"text":"12"`},
		{[]string{"/chat", "--b64", "/w=="}, `"b64":"/w=="`},
		{[]string{"--null", "/chat/k"}, `"null":true`},
		{[]string{"/chat", "--", "-5"}, `"data":-5`},
	} {
		r := startCmd(t, vars, nil, append([]string{"pub"}, c.args...)...)
		r.wait(t, exitOK)
		records := cl.Records()
		if got := string(records[len(records)-1].Value); got != c.want {
			t.Errorf("%q published %s, want %s", c.args, got, c.want)
		}
		var acked struct {
			Mid string      `json:"mid"`
			Pos json.Number `json:"-"`
		}
		if err := json.Unmarshal([]byte(r.out.String()), &acked); err != nil || acked.Mid == "" {
			t.Errorf("%q printed %s", c.args, r.out.String())
		}
	}
	r := startCmd(t, vars, nil, "pub", "/chat", "x", "-mid", "m1", "-header", "a=b", "-header", "c=d=e", "-ack", "replicated")
	r.wait(t, exitOK)
	ops := cl.Ops()
	if op := ops[len(ops)-1]; op.Mid != "m1" || op.Headers["a"] != "b" || op.Headers["c"] != "d=e" || op.Ack != "replicated" {
		t.Errorf("op %+v", op)
	}
	r = startCmd(t, vars, nil, "pub", "/chat", "x", "-mid", "m1")
	r.wait(t, exitOK)
	if !strings.Contains(r.out.String(), `"duplicate":true`) {
		t.Errorf("out %s", r.out.String())
	}
}

func TestPubLines(t *testing.T) {
	cl, vars := cluster(t, 1)
	r := startCmd(t, vars, strings.NewReader("1\ntwo\n\n"), "pub", "/n", "-")
	r.wait(t, exitOK)
	var got []string
	for _, rec := range cl.Records() {
		got = append(got, string(rec.Value))
	}
	if strings.Join(got, " ") != `"data":1 "text":"two" "text":""` || strings.Count(r.out.String(), "\n") != 3 {
		t.Fatalf("published %q, printed %s", got, r.out.String())
	}
	// As editors of Windows save it: in UTF-16 ("\ufeff7\r\n"), and with a byte-order mark.
	for _, saved := range []string{"\xff\xfe7\x00\r\x00\n\x00", "\ufeff7\r\n"} {
		before := len(cl.Records())
		startCmd(t, vars, strings.NewReader(saved), "pub", "--json", "/w", "-").wait(t, exitOK)
		if all := cl.Records(); len(all) != before+1 || string(all[before].Value) != `"data":7` {
			t.Fatalf("%q: published %v", saved, all[before:])
		}
	}
	single := len(cl.Records())
	startCmd(t, vars, strings.NewReader("{\r\n  \"id\": 7\r\n}\r\n\r\n"), "pub", "/n", "-").wait(t, exitOK)
	startCmd(t, vars, strings.NewReader("{\n  \"id\": 8\n"), "pub", "/n", "-").wait(t, exitFailed)
	if got := cl.Records()[single:]; len(got) != 1 || string(got[0].Value) != `"data":{"id":7}` {
		t.Fatalf("of an indented file and half a one, published %v", got)
	}
	already := len(cl.Records())
	r = startCmd(t, vars, strings.NewReader("1\nx{\n3\n"), "pub", "--json", "/n", "-")
	r.wait(t, exitFailed)
	if !strings.Contains(r.err.String(), "line 2: --json:") || len(cl.Records()) != already+1 {
		t.Fatalf("err %s", r.err.String())
	}
	// Ctrl-C while pub waits for standard input.
	in, w := io.Pipe()
	defer w.Close()
	r = startCmd(t, vars, in, "pub", "/n", "-")
	if _, err := io.WriteString(w, "last\n"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the line is acknowledged", func() bool { return r.out.String() != "" })
	r.cancel()
	r.wait(t, exitOK)
}

func TestPubGivesUp(t *testing.T) {
	cl := &tidewiretest.Cluster{OnOp: func(*tidewiretest.Op) any { return tidewiretest.Silent }}
	if err := cl.Start(1); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	r := startCmd(t, nil, nil, "pub", "/n", "x", "-timeout", "50ms", "-nodes", cl.Addrs()[0], "-mid", "m7")
	r.wait(t, exitFailed)
	if !strings.Contains(r.err.String(), "no acknowledgement within 50ms (message id m7)") {
		t.Fatalf("err %s", r.err.String())
	}
}

func TestUsage(t *testing.T) {
	for _, args := range [][]string{
		{}, {"nonsense"}, {"sub"}, {"sub", "-x"}, {"sub", "/a", "-n", "-1"}, {"sub", "/a", "-n", "x"}, {"sub", "/a", "-o", "xml"},
		{"sub", "/a", "/b", "-resume", "[]"}, {"sub", "/a", "-resume", "x"}, {"sub", "/a", "-nodes", ""}, {"sub", "/a", "-history", "-2"}, {"sub", "/a", "-state", "-history", "1"},
		{"sub", "/a", "-last", "-1"}, {"sub", "/a", "-last", "1001"}, {"sub", "/a/k", "-last", "1", "-since", "1h"}, {"sub", "/a/k", "-last", "1", "-state"},
		{"sub", "/a", "-since", "yesterday"}, {"sub", "/a", "-since", "1h", "-state"}, {"sub", "/a", "-since", "1h", "-history", "1"},
		{"pub"}, {"pub", "/a"}, {"pub", "/a", "x", "y"}, {"pub", "/a", "--null", "x"}, {"pub", "/a", "x", "--json"}, {"pub", "/a", "x", "--b64"},
		{"pub", "/a", "x", "--json", "--text"}, {"pub", "/a", "x", "-ack", "all"}, {"pub", "/a", "-", "-mid", "m"}, {"pub", "/a", "x", "-header", "y"},
		{"status", "x"}, {"status", "-o", "xml"}, {"status", "-admin", ","},
	} {
		r := startCmd(t, nil, strings.NewReader(""), args...)
		r.wait(t, exitUsage)
		if r.out.String() != "" || r.err.String() == "" {
			t.Errorf("%q: out %q, err %q", args, r.out.String(), r.err.String())
		}
	}
	for _, args := range [][]string{{"-h"}, {"help"}, {"sub", "-h"}, {"pub", "--help"}, {"status", "-h"}} {
		r := startCmd(t, map[string]string{"TIDECTL_TOKEN": "secret"}, nil, args...)
		r.wait(t, exitOK)
		if !strings.Contains(r.out.String(), "tidectl") || r.err.String() != "" || strings.Contains(r.out.String(), "secret") {
			t.Errorf("%q: out %q, err %q", args, r.out.String(), r.err.String())
		}
	}
}

func TestStatusSaysHowFarTheCacheReaches(t *testing.T) {
	c := bridge.CacheStatus{Bytes: 3 << 20, Budget: 1 << 30, ReachSeconds: new(int64(3700)), Filling: 2}
	if got, want := describeCache(c), "3.0 MiB of 1.0 GiB, reaches back 1h1m40s, filling"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestStatus(t *testing.T) {
	node := func(id bridge.NodeID, applied uint64, lag int64) bridge.NodeStatus {
		return bridge.NodeStatus{Node: id, Ready: true, Client: "h:8080", Connections: 3, Subscriptions: 4, UptimeSeconds: 61,
			Cache:      bridge.CacheStatus{Bytes: 3 << 20, Budget: 1 << 30},
			Groups:     []bridge.GroupStatus{{Group: 0, Leader: "n1", Term: 5, Applied: applied}},
			Partitions: []bridge.PartitionStatus{{Topic: "prices", Partition: 2, Coordinator: "n1", Epoch: 3, Seqno: 40, Next: 99, Lag: lag}}}
	}
	status := clusterStatus{Nodes: []bridge.NodeStatus{node("n2", 90, -1), node("n1", 100, 7)}}
	for i := range status.Nodes {
		status.Nodes[i].NotServed = []bridge.NotServed{{Topic: "price", Message: "Kafka has no topic price: create it"}}
		status.Nodes[i].Warnings = []port.TopicWarning{{Topic: "chat", Message: "producers of topic chat disagree"}}
		status.Nodes[i].Differs = []port.DifferentSettings{{Node: status.Nodes[1-i].Node, Settings: []string{"TIDEWIRE_FIELDS", "TIDEWIRE_USER_SUB"}}}
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.String() != "/status?cluster=true" {
			http.NotFound(w, r)
			return
		}
		json.NewEncoder(w).Encode(status)
	}))
	defer server.Close()
	addr := strings.TrimPrefix(server.URL, "http://")
	// The first address has no status, the second one has.
	dead := httptest.NewServer(http.NotFoundHandler())
	defer dead.Close()
	vars := map[string]string{"TIDECTL_ADMIN": dead.URL + "," + addr}
	r := startCmd(t, vars, nil, "status")
	r.wait(t, exitOK)
	for _, want := range []string{
		"n1    h:8080      3            4              3.0 MiB of 1.0 GiB  1m1s  yes",
		"0      n1           5     100      n2 by 10",
		"prices  2          0      n1           3      40     99           7",
		"\n\nNOT SERVED\nKafka has no topic price: create it\n\nWARNINGS\nn1 and n2 differ in TIDEWIRE_FIELDS, TIDEWIRE_USER_SUB\nproducers of topic chat disagree\n",
	} {
		if !strings.Contains(r.out.String(), want) {
			t.Errorf("no line %q in\n%s", want, r.out.String())
		}
	}
	r = startCmd(t, vars, nil, "status", "-o", "json")
	r.wait(t, exitOK)
	var back clusterStatus
	if err := json.Unmarshal([]byte(r.out.String()), &back); err != nil || len(back.Nodes) != 2 || back.Nodes[0].Groups[0].Term != 5 {
		t.Errorf("%v: %s", err, r.out.String())
	}
	status.Unreachable = map[bridge.NodeID]string{"n3": "connection refused"}
	r = startCmd(t, vars, nil, "status")
	r.wait(t, exitFailed)
	if !strings.Contains(r.out.String(), "unreachable: connection refused") || !strings.Contains(r.err.String(), "unreachable: n3") {
		t.Errorf("out %s\nerr %s", r.out.String(), r.err.String())
	}
	r = startCmd(t, nil, nil, "status", "-admin", dead.URL)
	r.wait(t, exitFailed)
	if !strings.Contains(r.err.String(), fmt.Sprintf("%s: HTTP 404", dead.URL)) {
		t.Errorf("err %s", r.err.String())
	}
}
