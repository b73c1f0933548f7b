package main

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/timetext"
)

const failoverSynopsis = `failover -to CLUSTER_ID [flags]

Moves the cluster to a mirror of its Kafka. First restart the nodes with the mirror in TIDEWIRE_KAFKA_BROKERS: they
refuse it, and name its cluster id in their logs and in "tidectl status".

  tidectl failover -dry-run -brokers kafka-b:9092   rehearse, while the cluster runs on the first Kafka
  tidectl failover -to b2Rn7cVqS0GxJ4uLw9yZAQ       print the plan, and move

The plan says where each topic continues, how many duplicates to expect, and what the mirror lacks. If that is more
than its lag, the command refuses and changes nothing. A dry run also fails if the nodes would lack something else
there, such as an ACL. The failover itself only warns of that.

Subscribers get the gap "failover", and then every record of the mirror that they may lack. If the command is
interrupted after the plan, the failover goes on: run it again to wait for the end. See docs/failover.md.`

const seekSynopsis = `seek TOPIC -to PLACE [flags]

Makes the cluster continue at another place in a Kafka topic, in all its partitions.

  tidectl seek orders -to latest                 skip what the cluster has not read yet
  tidectl seek orders -to 2h                     deliver the last two hours again
  tidectl seek orders -to 2026-03-01T09:30:00Z   continue at the first record from this time on
  tidectl seek orders -to earliest               deliver all that Kafka has again

It first prints how many records it will skip or deliver again, and -dry-run stops there.
Subscribers get the gap "seek". Lists are built again from the topic, and so include skipped records.
See docs/failover.md.`

// kafkaRequest is the body of both commands.
type kafkaRequest struct {
	Topic       string `json:"topic,omitempty"`
	To          string `json:"to"`
	DryRun      bool   `json:"dry_run,omitempty"`
	Force       bool   `json:"force,omitempty"`
	SkipSurplus bool   `json:"skip_surplus,omitempty"`
	Brokers     string `json:"brokers,omitempty"`
}

// kafkaCommand has the flags of the commands that change where the cluster reads in Kafka.
type kafkaCommand struct {
	*flagSet
	env     env
	admin   adminFlags
	request kafkaRequest
	output  *string
	timeout *time.Duration
}

func newKafkaCommand(name, synopsis, to string, e env) *kafkaCommand {
	c := &kafkaCommand{flagSet: flags(name, synopsis, e), env: e}
	c.admin.register(c.flagSet, e)
	c.StringVar(&c.request.To, "to", "", to)
	c.BoolVar(&c.request.DryRun, "dry-run", false, "print the plan, and change nothing")
	c.BoolVar(&c.request.Force, "force", false, "go on whatever the plan finds, and also if it cannot be made")
	c.output = c.String("o", "table", "`form`: table or json")
	c.timeout = c.Duration("timeout", 10*time.Minute, "how long it may take")
	return c
}

// run sends the request, and prints its progress, and then done.
func (c *kafkaCommand) run(ctx context.Context, done string) error {
	switch {
	case c.request.To == "" && (c.Name() == "seek" || !c.request.DryRun):
		return fmt.Errorf("%w: %s needs -to (see tidectl %[2]s -h)", errUsage, c.Name())
	case *c.output != "table" && *c.output != "json":
		return fmt.Errorf("%w: -o must be table or json, not %q", errUsage, *c.output)
	case len(c.admin.urls()) == 0:
		return fmt.Errorf("%w: -admin is empty: name at least one address, as host:port", errUsage)
	}
	m := &adminClient{env: c.env, admin: c.admin, json: *c.output == "json", out: c.env.out, timeout: *c.timeout}
	if c.request.DryRun {
		done = "This was a dry run: nothing has changed."
	}
	return m.change(ctx, "/admin/"+c.Name(), c.request, done)
}

func runFailover(ctx context.Context, args []string, e env) error {
	c := newKafkaCommand("failover", failoverSynopsis, "the mirror's cluster `id`", e)
	c.StringVar(&c.request.Brokers, "brokers", "", "with -dry-run: the mirror's `addresses`, if the node does not have them yet. It uses its own login there")
	c.BoolVar(&c.request.SkipSurplus, "skip-surplus", false, "skip records that the mirror has among those that were read; only if no backend has written there")
	rest, err := parse(c.flagSet, args)
	if err != nil {
		return err
	}
	if len(rest) > 0 {
		return fmt.Errorf("%w: failover needs -to CLUSTER_ID, not %q", errUsage, rest[0])
	}
	return c.run(ctx, "All partitions continue in that Kafka, as far as it has them. Restart each voter and edge that still has the addresses of the former one.")
}

func runSeek(ctx context.Context, args []string, e env) error {
	c := newKafkaCommand("seek", seekSynopsis, "the `place`: latest, earliest, an age such as 2h or 7d, a time as in RFC 3339, or unix milliseconds", e)
	rest, err := parse(c.flagSet, args)
	if err != nil {
		return err
	}
	if len(rest) != 1 {
		return fmt.Errorf("%w: seek needs the name of one topic (see tidectl seek -h)", errUsage)
	}
	to := c.request.To
	// An age must mean the same time if the request goes on to another node.
	if at, ok := timetext.ParseInstant(to, time.Now()); ok {
		to = at.Format(time.RFC3339Nano)
	}
	c.request.Topic, c.request.To = rest[0], to
	return c.run(ctx, fmt.Sprintf("%s continues at %s.", rest[0], to))
}
