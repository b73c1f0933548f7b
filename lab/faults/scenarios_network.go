package faults

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/lab/verify"
)

// networkScenarios lose or delay packets.
func networkScenarios() []Scenario {
	return []Scenario{
		{Name: "partition-node", About: "a coordinator is cut off from the other nodes, but still reaches Kafka and its clients",
			Run: repeat(2, isolate(true, func(r *Rig, i int) []string { return r.Others(i) }, 4*time.Second, 12*time.Second))},
		{Name: "partition-all", About: "a coordinator is cut off from nodes and Kafka: it commits nothing, and sends its clients to the others", Slice: true,
			Env: []string{"TIDEWIRE_ISOLATION_GRACE=3s"}, Run: repeat(2, cutOff)},
		{Name: "partition-kafka", About: "a coordinator is cut off from Kafka, but still reaches the other nodes", Silence: 6 * time.Second,
			Run: repeat(3, isolate(false, func(r *Rig, i int) []string { return r.Kafka.Hosts() }, 8*time.Second, 12*time.Second))},
		{Name: "partition-broker", About: "a coordinator is cut off from the broker that leads its partition, but still reaches all others", Silence: 6 * time.Second,
			Run: repeat(3, cutOffLeader)},
		{Name: "one-way", About: "what a coordinator sends to the other nodes is lost; it still hears them", Run: repeat(3, oneWay)},
		{Name: "slow-network", About: "200 ms delay and 5% loss between all nodes", Run: slowNetwork},
		{Name: "flip", About: "a network partition cuts off another node every few seconds", Run: repeat(8, flip)},
	}
}

// isolate cuts a coordinator off from some hosts for a random time. It counts as down during that
// time if minority is set.
func isolate(minority bool, from func(r *Rig, i int) []string, least, most time.Duration) step {
	return func(ctx context.Context, r *Rig) error {
		i, err := r.Coordinator(ctx)
		if err != nil {
			return err
		}
		return isolateNode(ctx, r, minority, i, from(r, i), least, most)
	}
}

func isolateNode(ctx context.Context, r *Rig, minority bool, i int, hosts []string, least, most time.Duration) error {
	r.Note("cut %s off from %v", r.Nodes.Name(i), hosts)
	if err := r.Isolate(hosts, minority, i); err != nil {
		return err
	}
	if err := r.Pause(ctx, least, most); err != nil {
		return err
	}
	if err := r.recovered(ctx); err != nil {
		return err
	}
	r.Note("heal")
	if err := r.Rejoin(ctx); err != nil {
		return err
	}
	return r.Nodes.Settled(ctx, r.Topic, r.Parts)
}

// cutOff cuts a coordinator off from everything except its clients, for so long that it must send
// them to other nodes.
func cutOff(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	hosts := append(r.Others(i), r.Kafka.Hosts()...)
	r.Note("cut %s off from %v", r.Nodes.Name(i), hosts)
	if err := r.Isolate(hosts, true, i); err != nil {
		return err
	}
	from := r.Load.Now()
	if err := r.servedElsewhere(ctx, i); err != nil {
		return err
	}
	r.figures = append(r.figures, timed("all clients are on other nodes after", r.Load.Now()-from, elsewhereTarget))
	if err := r.commitsNothing(ctx, i, func() error { return r.Pause(ctx, time.Second, 4*time.Second) }); err != nil {
		return err
	}
	if err := r.servesNobody(ctx, i); err != nil { // no client may have returned
		return err
	}
	r.Note("heal")
	if err := r.Rejoin(ctx); err != nil {
		return err
	}
	return r.Nodes.Settled(ctx, r.Topic, r.Parts)
}

// elsewhereTarget is how long the clients of such a node should take to connect to others. It
// includes the time until the node notices, the grace period, and the time over which it spreads
// its clients.
const elsewhereTarget = 20 * time.Second

// servedElsewhere waits until a node has no clients and accepts none, and all clients of the load
// have their subscriptions.
func (r *Rig) servedElsewhere(ctx context.Context, i int) error {
	return eventually(ctx, func(ctx context.Context) error {
		s, err := r.Nodes.Status(ctx, i)
		if err != nil {
			return err
		}
		n := r.Load.Counters()
		if !elsewhere(s, n) {
			return fmt.Errorf("%s was cut off, but not all clients have left: it accepts clients: %v, it has %d, and %d of %d subscribers have a subscription", r.Nodes.Name(i), s.Away == "", s.Connections, n.Subscribed, n.Subscribers)
		}
		r.Note("%s has sent its clients elsewhere; other nodes serve %d subscribers", r.Nodes.Name(i), n.Subscribed)
		return nil
	})
}

// elsewhere reports whether a node has no clients and accepts none, and all subscribers have their
// subscriptions. That it has none is not enough, because all may have left by chance.
func elsewhere(s bridge.NodeStatus, n verify.Counters) bool {
	return s.Away != "" && s.Connections == 0 && n.Subscribed > 0 && n.NotSubscribed == 0
}

// commitsNothing checks that a node applies no new entries while it is cut off, and that another
// node does.
func (r *Rig) commitsNothing(ctx context.Context, i int, during func() error) error {
	other := (i + 1) % r.Nodes.Len()
	alone, err := r.Nodes.Applied(ctx, i)
	if err != nil {
		return err
	}
	others, err := r.Nodes.Applied(ctx, other)
	if err != nil {
		return err
	}
	if err := during(); err != nil {
		return err
	}
	switch now, err := r.Nodes.Applied(ctx, i); {
	case err != nil:
		return err
	case now != alone:
		return fmt.Errorf("%s, which was cut off, had applied %d entries and then %d: it commits without a majority", r.Nodes.Name(i), alone, now)
	}
	return eventually(ctx, func(ctx context.Context) error {
		now, err := r.Nodes.Applied(ctx, other)
		if err == nil && now <= others {
			err = fmt.Errorf("%s, which has a majority, has applied no entry after %d", r.Nodes.Name(other), others)
		}
		return err
	})
}

// cutOffLeader cuts the coordinator of a partition off from the partition's leader in Kafka.
func cutOffLeader(ctx context.Context, r *Rig) error {
	copies, err := r.Kafka.Copies(ctx, r.Topic)
	if err != nil {
		return err
	}
	by, err := r.Nodes.Coordinators(ctx, r.Topic, r.Parts)
	if err != nil {
		return err
	}
	p := r.Rand.Int32N(int32(r.Parts))
	r.Note("partition %d:", p)
	return isolateNode(ctx, r, false, r.Nodes.Index(by[p]), r.Kafka.Hosts()[copies[p].Leader:][:1], 8*time.Second, 12*time.Second)
}

func oneWay(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	r.Note("what %s sends to the other nodes is lost", r.Nodes.Name(i))
	r.Nodes.Down(i)
	for _, other := range r.Others(i) {
		if err := r.Net.Impair(r.Nodes.Name(i), other, Impairment{Cut: true}); err != nil {
			return err
		}
	}
	if err := r.Pause(ctx, 3*time.Second, 8*time.Second); err != nil {
		return err
	}
	if err := r.recovered(ctx); err != nil {
		return err
	}
	r.Note("heal")
	return r.Rejoin(ctx)
}

func slowNetwork(ctx context.Context, r *Rig) error {
	r.Note("200 ms delay, 5%% loss between nodes")
	names := r.Nodes.Names()
	for i, a := range names {
		if err := between(r.Net, []string{a}, names[i+1:], Impairment{Delay: 200 * time.Millisecond, Loss: 0.05}); err != nil {
			return err
		}
	}
	if err := r.Sleep(ctx, 20*time.Second); err != nil {
		return err
	}
	r.Note("heal")
	if err := r.Rejoin(ctx); err != nil {
		return err
	}
	return r.Sleep(ctx, 2*time.Second)
}

func flip(ctx context.Context, r *Rig) error {
	i := r.Rand.IntN(r.Nodes.Len())
	r.Note("cut %s off from the other nodes", r.Nodes.Name(i))
	if err := r.Isolate(r.Others(i), true, i); err != nil {
		return err
	}
	if err := r.Pause(ctx, time.Second, 4*time.Second); err != nil {
		return err
	}
	// Do not wait until this node has connected again: the next cut may come earlier.
	r.Note("heal")
	if err := r.Net.Heal(); err != nil {
		return err
	}
	return r.Nodes.WaitReady(ctx)
}
