package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/replication"
)

// tidectl adds a node to a real cluster and removes another. The new node serves the records from
// before.
func TestMembersOfARealCluster(t *testing.T) {
	const topic = "chat"
	brokers := kafkatest.Fake(t, kfake.SeedTopics(4, topic)).Brokers()
	all := nodetest.Peers(t, 4)
	peers, n4 := all[:3], all[3]
	running := map[bridge.NodeID]*nodetest.Served{}
	for _, p := range peers {
		running[p.ID] = nodetest.Run(t, nodetest.Config(t, p, peers, brokers, topic))
	}
	for _, n := range running {
		n.WaitReady()
	}
	vars := map[string]string{
		"TIDECTL_ADMIN": "127.0.0.1:1," + running["n2"].AdminAddr(), "TIDECTL_NODES": running["n1"].Addr(),
	}
	tidectl := func(code int, args ...string) string {
		t.Helper()
		r := startCmd(t, vars, nil, args...)
		r.wait(t, code)
		return r.out.String() + r.err.String()
	}
	// done repeats a command until it succeeds, as long as its errors say to run it again: a node
	// may take another for dead that was silent for a moment. done returns everything that the
	// command printed.
	done := func(args ...string) (said string) {
		t.Helper()
		for end := time.Now().Add(waitTime); ; {
			r := startCmd(t, vars, nil, args...)
			code := <-r.code
			out := r.out.String() + r.err.String()
			if said += out; code == exitOK {
				return said
			}
			again := strings.Contains(out, "run it again") || strings.Contains(out, context.DeadlineExceeded.Error())
			if !again || time.Now().After(end) {
				t.Fatalf("%q: exit code %d: %s", args, code, said)
			}
		}
	}
	// members waits until exactly these nodes are members, and each is alive and votes in all
	// groups.
	members := func(want ...string) (out map[string]member) {
		t.Helper()
		var last string
		wait.Until(t, waitTime, func() bool {
			last = tidectl(exitOK, "members", "-o", "json")
			var a membersAnswer
			if err := json.Unmarshal([]byte(last), &a); err != nil {
				t.Fatal(err)
			}
			out = map[string]member{}
			whole := len(a.Members) == len(want)
			for _, m := range a.Members {
				whole = whole && slices.Contains(want, m.Node) && m.Votes == m.Groups && m.Groups == 4 && m.Alive && m.Version != ""
				out[m.Node] = m
			}
			return whole
		}, func() string { return fmt.Sprintf("the members are %v: %s", want, last) })
		return out
	}
	if m := members("n1", "n2", "n3"); m["n3"].Addr != peers[2].Addr {
		t.Errorf("at first: %+v", m)
	}
	tidectl(exitOK, "pub", "/"+topic+"/k", "1")

	add := "n4=" + n4.Addr
	if out := tidectl(exitFailed, "members", "add", add); !strings.Contains(out, "no node answers at "+n4.Addr) {
		t.Errorf("added before it runs: %s", out)
	}
	running["n4"] = nodetest.Run(t, nodetest.Config(t, n4, all, brokers, topic))
	eventually(t, "n4 says what it waits for", func() bool {
		return strings.Contains(strings.Join(running["n4"].Status().NotReady, ""), "run `tidectl members add "+add+"`")
	})
	if out := done("members", "add", add); !strings.Contains(out, "group 0: n4 votes (4 of 4)") || !strings.Contains(out, "done: n4 is a member") {
		t.Errorf("added: %s", out)
	}
	running["n4"].WaitReady()
	if out := done("members", "remove", "n2"); !strings.Contains(out, "done: n2 is not a member") { // n2 itself gets this request
		t.Errorf("removed: %s", out)
	}
	eventually(t, "n2 says that it was removed", func() bool {
		return strings.Contains(strings.Join(running["n2"].Status().NotReady, ""), "was removed from the cluster")
	})
	running["n2"].Stop()
	vars["TIDECTL_ADMIN"] = running["n4"].AdminAddr()
	if m := members("n1", "n3", "n4"); m["n4"].Addr != n4.Addr {
		t.Errorf("at last: %+v", m)
	}
	if out := tidectl(exitOK, "members"); strings.Count(out, "\n") != 4 || !strings.Contains(out, n4.Addr) {
		t.Errorf("the table: %s", out)
	}
	var told, errs string
	wait.Until(t, waitTime, func() bool { // status does not wait for a node that stands still
		r := startCmd(t, vars, nil, "status", "-o", "json")
		code := <-r.code
		told, errs = r.out.String(), r.err.String()
		return code == exitOK
	}, func() string { return "all nodes report their status: " + told + errs })
	var s clusterStatus
	if err := json.Unmarshal([]byte(told), &s); err != nil || len(s.Nodes) != 3 || s.Nodes[0].Formats != replication.Formats() {
		t.Errorf("status: %v, %+v", err, s)
	}
	vars["TIDECTL_NODES"] = running["n4"].Addr()
	tidectl(exitOK, "pub", "/"+topic+"/k", "2")
	if out := tidectl(exitOK, "sub", "/"+topic+"/k", "-history", "9", "-n", "2", "-o", "value"); out != "1\n2\n" {
		t.Errorf("n4 serves %q", out)
	}
}

func TestMembersRefusals(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Content-Type") != "application/json" {
			t.Errorf("content type %q", r.Header.Get("Content-Type"))
		}
		switch r.URL.Path {
		case "/members/add":
			fmt.Fprintln(w, `{"progress":"going on"}`)
		case "/members/remove":
			fmt.Fprintln(w, `{"progress":"going on"}`)
			fmt.Fprintln(w, `{"error":"no majority"}`)
		default:
			http.NotFound(w, r)
		}
	}))
	defer srv.Close()
	vars := map[string]string{"TIDECTL_ADMIN": srv.URL}
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"add"}, exitUsage, "NAME=HOST:PORT"},
		{[]string{"add", "n4"}, exitUsage, "NAME=HOST:PORT"},
		{[]string{"add", "n4=nowhere"}, exitUsage, "NAME=HOST:PORT"},
		{[]string{"remove"}, exitUsage, "remove NAME"},
		{[]string{"drop", "n4"}, exitUsage, "remove NAME"},
		{[]string{"-o", "xml"}, exitUsage, "table or json"},
		{[]string{"-admin", ","}, exitUsage, "-admin is empty"},
		{[]string{"add", "n4=127.0.0.1:1"}, exitFailed, "interrupted: run the same command again"},
		{[]string{"remove", "n4"}, exitFailed, "no majority"},
		{nil, exitFailed, "too old"},
	} {
		r := startCmd(t, vars, nil, append([]string{"members"}, c.args...)...)
		r.wait(t, c.code)
		if !strings.Contains(r.err.String(), c.says) {
			t.Errorf("%v: %s", c.args, r.err.String())
		}
	}
}
