package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/refusals"
)

func TestStatusNamesAnOutageOnce(t *testing.T) {
	var status clusterStatus
	for _, id := range []port.NodeID{"n1", "n2"} {
		status.Nodes = append(status.Nodes, port.NodeStatus{
			Node: id, Ready: true,
			Kafka:      &port.KafkaStatus{Brokers: []string{"k:9092"}, Failure: port.KafkaUnreachable, Error: "connection refused"},
			Partitions: []port.PartitionStatus{{Topic: "a", Lag: -1}},
			NotServed:  []port.NotServed{{Topic: "a", Kind: port.ProblemBroker, Message: "a cannot be read: connection refused"}},
			Warnings: []port.TopicWarning{
				{Kind: port.ProblemOperation, Key: "fetch", Message: string(id) + " cannot fetch: connection refused"},
				{Topic: "a", Message: "producers disagree"},
			},
		})
	}
	var out strings.Builder
	err := printStatus(&out, &status)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"PROBLEM: Kafka is unreachable", "connection refused", "remedy: ", " ?\n", "producers disagree"} {
		if strings.Count(out.String(), want) != 1 {
			t.Errorf("want %q once in\n%s", want, &out)
		}
	}
}

func TestStatusSaysWhyClientsAreRefused(t *testing.T) {
	verdict := refusals.Verdict{Refusal: refusals.Refusal{Reason: refusals.Issuer, Detail: "https://id.example/"}, Clients: 20, Attempts: 40}
	status := clusterStatus{Nodes: []port.NodeStatus{{Node: "older", Ready: true}}}
	for _, id := range []string{"n1", "n2"} {
		status.Nodes = append(status.Nodes, port.NodeStatus{Node: port.NodeID(id), Ready: true, Warnings: []port.TopicWarning{
			{Kind: refusals.WarningKind, Key: string(verdict.Reason), Message: verdict.Message(id)},
		}})
	}
	status.Nodes[2].Warnings = append(status.Nodes[2].Warnings, port.TopicWarning{Kind: refusals.WarningKind, Key: "later", Message: "a reason of a newer version"})
	var out strings.Builder
	err := printStatus(&out, &status)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"PROBLEM: Most clients are refused on n1 and n2: their tokens are from another issuer", `"https://id.example/"`, "TIDEWIRE_AUTH_JWT_ISSUER", "cause: a reason of a newer version",
	} {
		if strings.Count(out.String(), want) != 1 {
			t.Errorf("want %q once in\n%s", want, &out)
		}
	}
}

func TestStatusTellsScriptsWhetherNodesAreReady(t *testing.T) {
	const (
		ready       = `{"nodes":[{"node":"n1","ready":true}]}`
		unready     = `{"nodes":[{"node":"n1","ready":true},{"node":"n2"}]}`
		unreachable = `{"nodes":[{"node":"n1","ready":true}],"unreachable":{"n2":"down"}}`
		interrupt   = "Ctrl-C"
	)
	for _, tc := range []struct {
		args    string
		answers []string // The last one is repeated.
		code    int
	}{
		{"status", []string{unready}, exitOK},
		{"status -ready", []string{ready}, exitOK},
		{"status -ready", []string{unready, ready}, exitFailed},
		{"status -ready -o json", []string{unready}, exitFailed},
		{"status -ready", []string{unreachable}, exitFailed},
		{"status -ready", []string{"{}"}, exitFailed},
		{"status -wait 0s", []string{unready}, exitFailed},
		{"status -wait 10ms", []string{unready}, exitFailed},
		{"status -wait 1h", []string{"", unready, ready}, exitOK},
		{"status -wait 1h", []string{interrupt}, exitFailed},
	} {
		t.Run(tc.args, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var requests atomic.Int32
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				answer := tc.answers[min(int(requests.Add(1)), len(tc.answers))-1]
				if answer == interrupt {
					cancel()
				}
				_, _ = io.WriteString(w, answer)
			}))
			defer node.Close()
			startCmdIn(ctx, map[string]string{"TIDECTL_ADMIN": node.URL}, nil, strings.Fields(tc.args)...).wait(t, tc.code)
		})
	}
}

// With a wrong token, -wait 10m printed nothing for ten minutes.
func TestStatusSaysWhyItWaits(t *testing.T) {
	var requests atomic.Int32
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		_, _ = io.WriteString(w, `{"nodes":[{"node":"n1","ready":true}]}`)
	}))
	defer node.Close()
	r := startCmd(t, map[string]string{"TIDECTL_ADMIN": node.URL}, nil, "status", "-wait", "1h", "-o", "json")
	r.wait(t, exitOK)
	if !strings.Contains(r.err.String(), "TIDECTL_ADMIN_TOKEN") || !strings.HasPrefix(r.out.String(), "{") {
		t.Errorf("stderr has %q, and stdout %q", r.err.String(), r.out.String())
	}
}
