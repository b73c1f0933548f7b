package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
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
