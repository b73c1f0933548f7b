package main

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

func TestSeekAndFailover(t *testing.T) {
	brokers := kafkatest.Fake(t, kfake.ClusterID("own"), kfake.SeedTopics(2, "chat")).Brokers()
	kafkatest.NewProducer(t, brokers).Produce(&kafkatest.Record{Topic: "chat", Key: []byte("k"), Value: []byte(`"before the start"`)})
	empty := kafkatest.Fake(t, kfake.ClusterID("empty")).Brokers()
	peers := nodetest.Peers(t, 1)
	node := nodetest.Run(t, nodetest.Config(t, peers[0], peers, brokers, "chat"))
	node.WaitReady()
	vars := map[string]string{"TIDECTL_ADMIN": node.AdminAddr(), "TIDECTL_NODES": node.Addr()}
	early := startCmd(t, vars, nil, "sub", "/chat/k", "-last", "1")
	eventually(t, "the note", func() bool { return strings.Contains(early.err.String(), "Earlier records may be missing") })
	early.cancel()
	early.wait(t, exitOK)
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"seek chat", exitUsage, "seek needs -to"},
		{"seek -to latest", exitUsage, "the name of one topic"},
		{"seek chat -to tomorrow", exitFailed, "neither latest, earliest nor a time"},
		{"seek chat -to 2h -dry-run", exitOK, "Duplicates: 1. Skipped: 0.\nThis was a dry run"},
		{"seek chat -to 7d -dry-run", exitOK, "Duplicates: 1. Skipped: 0."},
		{"seek chat -to 946684800000 -dry-run", exitOK, "Duplicates: 1. Skipped: 0."},
		{"seek chat -to 0", exitFailed, "neither latest, earliest nor a time"},
		{"seek chat -to 2h", exitOK, "2 of 2 partitions are done"},
		{"sub /chat/k -history 1 -n 1", exitOK, "before the start"},
		{"sub /chat/k -last 1 -n 1", exitOK, "before the start"},
		{"failover other", exitUsage, "needs -to CLUSTER_ID"},
		{"failover -to other", exitFailed, `reaches the Kafka cluster "own", not "other"`},
		{"failover -dry-run -brokers " + brokers[0], exitOK, "own Kafka has the same id"},
		{"failover -dry-run -brokers " + empty[0], exitFailed, "problem: the mirror lacks partitions 0, 1"},
		{"failover -dry-run -force -brokers " + empty[0], exitOK, "chat waits until the mirror has it"},
		{"failover -to own", exitOK, "All partitions continue"},
	} {
		r := startCmd(t, vars, nil, strings.Fields(c.args)...)
		r.wait(t, c.code)
		if said := r.out.String() + r.err.String(); !strings.Contains(said, c.want) {
			t.Errorf("%s: want %q in: %s", c.args, c.want, said)
		}
	}
}

func TestInterruptedChangeIsNoSuccess(t *testing.T) {
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	for _, args := range []string{"failover -to mirror", "seek chat -to latest", "members remove n2"} {
		r := startCmdIn(interrupted, nil, nil, strings.Fields(args)...)
		r.wait(t, exitFailed)
		if !strings.Contains(r.err.String(), "run the same command again") {
			t.Errorf("%s says: %s", args, r.err.String())
		}
	}
}
