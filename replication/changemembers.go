package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// ErrMembers: the change of the members failed or is incomplete. The error says why and what to do.
var ErrMembers = errors.New("members")

const (
	// leaderWaitTimeout is how long a change waits for a group to have a leader.
	leaderWaitTimeout = 10 * time.Second
	// firstStepTimeout is how long a change waits until its first step is possible.
	firstStepTimeout = 15 * time.Second
	// stepPause is the pause between two attempts at a step.
	stepPause = 100 * time.Millisecond
)

// Member is what a node knows about a member.
type Member struct {
	Node    bridge.NodeID `json:"node"`
	Addr    string        `json:"addr"`    // host:port where the other nodes reach it
	Alive   bool          `json:"alive"`   // as seen by the node that was asked
	Votes   int           `json:"votes"`   // in how many groups it has a vote
	Follows int           `json:"follows"` // groups without a vote: it is being added or removed
	Groups  int           `json:"groups"`  // how many groups there are
	Leads   int           `json:"leads"`   // how many groups it leads
	Version string        `json:"version,omitempty"`
}

// Members returns the members, sorted by name, as the leaders of the groups know them. If the
// leader of a group is unreachable, this node's own configuration of that group counts.
func (n *Node) Members(ctx context.Context) []Member {
	led := n.members.leaders(n.members.ask(ctx))
	own := n.members.own()
	by := map[string]*Member{}
	for i := range n.groups {
		g := own.Groups[i]
		if led[i] != nil {
			g = led[i]
		}
		for _, s := range g.Servers {
			m := by[s.Id]
			if m == nil {
				m = &Member{Node: bridge.NodeID(s.Id), Addr: s.Addr, Groups: len(n.groups), Alive: n.PeerAlive(bridge.NodeID(s.Id))}
				if m.Node == n.cfg.NodeID {
					m.Version = n.cfg.Version
				} else if r := n.members.route(m.Node); r != nil {
					m.Version = r.greeting().Version
				}
				by[s.Id] = m
			}
			if s.Voter {
				m.Votes++
			} else {
				m.Follows++
			}
			if g.Leader == s.Id {
				m.Leads++
			}
		}
	}
	out := make([]Member, 0, len(by))
	for _, m := range by {
		out = append(out, *m)
	}
	slices.SortFunc(out, func(a, b Member) int { return cmp.Compare(a.Node, b.Node) })
	return out
}

// MemberIDs returns the names of the members that this node knows, sorted.
func (n *Node) MemberIDs() []bridge.NodeID { return idsOf(n.members.all()) }

// change is one change of the members that this node drives.
type change struct {
	n        *Node
	node     Peer
	progress func(string)
}

func (c *change) report(format string, args ...any) { c.progress(fmt.Sprintf(format, args...)) }

// AddMember adds a node to all groups. The node must be running. It follows first, and votes when
// it has caught up. For a node that is a member already, AddMember changes its address or completes
// an interrupted change. The calling goroutine calls progress with each step. AddMember returns
// when everything is done, or with an error that says what to do. Completed steps stay, and another
// call continues after them. Any node may be asked.
func (n *Node) AddMember(ctx context.Context, node Peer, progress func(string)) error {
	c := &change{n: n, node: node, progress: progress}
	if err := c.add(ctx); err != nil {
		return fmt.Errorf("%w: add %s: %w", ErrMembers, node.ID, err)
	}
	return nil
}

// RemoveMember removes a node from all groups, whether it is alive or not, and hands over its
// leaderships first. Otherwise it works like AddMember.
func (n *Node) RemoveMember(ctx context.Context, id bridge.NodeID, progress func(string)) error {
	c := &change{n: n, node: Peer{ID: id}, progress: progress}
	if err := c.remove(ctx); err != nil {
		return fmt.Errorf("%w: remove %s: %w", ErrMembers, id, err)
	}
	return nil
}

func (c *change) add(ctx context.Context) error {
	if _, port, err := net.SplitHostPort(c.node.Addr); c.node.ID == "" || len(c.node.ID) > maxNodeID || err != nil || port == "" {
		return fmt.Errorf("%q=%q: want a name and host:port", c.node.ID, c.node.Addr)
	}
	members, err := c.members(ctx)
	if err != nil {
		return err
	}
	in, done := 0, 0
	for _, m := range members {
		if n := c.listedPeers(m.Node); n == 1 && m.Node != c.node.ID {
			return fmt.Errorf("TIDEWIRE_CLUSTER_PEERS of %s names no other node, so it would start a cluster of its own if it lost its disk: set it to %s and %s there, restart it, and run this again", m.Node, m.Node, c.node.ID)
		}
		if m.Node != c.node.ID && !reachable(m.Addr, c.node.Addr) {
			return fmt.Errorf("other nodes cannot reach %s at %q: give it a host first, with `tidectl members add %s=HOST:PORT`", m.Node, m.Addr, m.Node)
		}
		if m.Node == c.node.ID {
			in = m.Votes + m.Follows
			if m.Addr == c.node.Addr {
				done = m.Votes
			}
		}
	}
	groups := len(c.n.groups)
	if err := c.probe(ctx, in > 0); err != nil {
		return err
	}
	if done == groups {
		// A group may still have an old address of the node. The steps check that.
		c.report("%s is a member at %s", c.node.ID, c.node.Addr)
	}
	first, cancel := context.WithTimeout(ctx, firstStepTimeout)
	err = c.step(first, 0, peerpb.Step_STEP_ADD)
	cancel()
	if err != nil {
		return err
	}
	for g := 1; g < groups; g++ {
		if err := c.step(ctx, g, peerpb.Step_STEP_ADD); err != nil {
			return err
		}
	}
	if done < groups {
		c.report("%s follows %d groups, and gets a vote in each when it has caught up", c.node.ID, groups)
	}
	for i := range groups {
		g := (i + 1) % groups // group 0 last
		if err := c.step(ctx, g, peerpb.Step_STEP_PROMOTE); err != nil {
			return err
		}
		if done < groups {
			c.report("group %d: %s votes (%d of %d)", g, c.node.ID, i+1, groups)
		}
	}
	return nil
}

// reachable reports whether a node at the address from could connect to addr, judging by the
// addresses alone: addr must have a host, and may be on loopback only if from is too.
func reachable(addr, from string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return host != "" && (!OnLoopback(addr) || OnLoopback(from))
}

func (c *change) remove(ctx context.Context) error {
	members, err := c.members(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(members, func(m Member) bool { return m.Node == c.node.ID }) {
		c.report("%s is not a member", c.node.ID)
		return nil
	}
	first, cancel := context.WithTimeout(ctx, firstStepTimeout)
	err = c.step(first, 0, peerpb.Step_STEP_DEMOTE)
	cancel()
	if err != nil {
		return err
	}
	groups := len(c.n.groups)
	for i := range groups {
		g := (i + 1) % groups
		if err := c.step(ctx, g, peerpb.Step_STEP_REMOVE); err != nil {
			return err
		}
		c.report("group %d: %s is out (%d of %d)", g, c.node.ID, i+1, groups)
	}
	return nil
}

// listedPeers returns how many nodes TIDEWIRE_CLUSTER_PEERS names on a node. It is 1 if the
// variable is empty there, and 0 if this node has not connected to the other one yet.
func (c *change) listedPeers(id bridge.NodeID) int {
	if id == c.n.cfg.NodeID {
		return len(c.n.members.list)
	}
	if r := c.n.members.route(id); r != nil {
		if g := r.greeting(); g.Wire > 0 {
			return max(1, len(g.Peers))
		}
	}
	return 0
}

// members returns the members when each group has a leader that answers.
func (c *change) members(ctx context.Context) ([]Member, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderWaitTimeout)
	defer cancel()
	for {
		led := c.n.members.leaders(c.n.members.ask(ctx))
		g := slices.Index(led, nil)
		if g < 0 {
			return c.n.Members(ctx), nil
		}
		if err := mono.Sleep(ctx, stepPause); err != nil {
			return nil, c.noLeader(g)
		}
	}
}

func (c *change) noLeader(g int) error {
	var down []bridge.NodeID
	for _, p := range c.n.members.all() {
		if !c.n.PeerAlive(p.ID) {
			down = append(down, p.ID)
		}
	}
	if len(down) == 0 {
		return fmt.Errorf("group %d has no leader that answers: look at /status of the nodes, and run it again", g)
	}
	return fmt.Errorf("group %d has no leader that answers, and a change needs a majority of the members: start %s, and run it again", g, joinIDs(down))
}

// probe checks that the node answers, has the expected name, and has no data of another cluster.
func (c *change) probe(ctx context.Context, member bool) error {
	if c.n.protection.closed && c.node.ID == c.n.cfg.NodeID {
		return nil // A closed port refuses this node too, which must still be able to change its own address.
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	id, h, err := func() (bridge.NodeID, hello, error) {
		conn, err := c.n.dialer.dial(ctx, c.node.ID, c.node.Addr, preface{kind: kindLiveness})
		if err != nil {
			return "", hello{}, err
		}
		defer func() { _ = conn.Close() }()
		t, _ := ctx.Deadline()
		if err := conn.SetDeadline(t); err != nil {
			return "", hello{}, err
		}
		return readHello(conn)
	}()
	switch {
	case err != nil:
		return fmt.Errorf("no node answers at %s (%w): start it first, with TIDEWIRE_NODE_ID=%s and a TIDEWIRE_CLUSTER_PEERS that names it and some members", c.node.Addr, err, c.node.ID)
	case id != c.node.ID:
		return fmt.Errorf("the node at %s is %s, not %s: check the address, and its TIDEWIRE_NODE_ID", c.node.Addr, id, c.node.ID)
	case !member && h.greeting.Configured > 0:
		return fmt.Errorf("%s already has the data of a cluster: stop it, remove its TIDEWIRE_DATA_DIR, check that its TIDEWIRE_CLUSTER_PEERS names some members, start it, and run this again", id)
	}
	return newGreeting(c.n.cfg).checkCompatible(h.greeting)
}

// step asks the leader of a group to take a step until the step is done.
func (c *change) step(ctx context.Context, g int, step peerpb.Step) error {
	why, alone := "", time.Now()
	for {
		r, err := c.ask(ctx, g, step)
		switch {
		case err != nil, r.Outcome == peerpb.Outcome_OUTCOME_NOT_LEADER:
			if time.Since(alone) > leaderWaitTimeout {
				return c.noLeader(g)
			}
		case r.Outcome == peerpb.Outcome_OUTCOME_DONE:
			return nil
		case r.Outcome == peerpb.Outcome_OUTCOME_WAIT:
			alone = time.Now()
			if r.Message != why {
				why = r.Message
				c.report("group %d: waiting: %s", g, why)
			}
		default:
			return fmt.Errorf("group %d: %s", g, r.Message)
		}
		if err := mono.Sleep(ctx, stepPause); err != nil {
			if why == "" {
				why = "its leader does not answer"
			}
			return fmt.Errorf("group %d: gave up waiting: %s: fix that, and run it again to continue", g, why)
		}
	}
}

// ask sends a step to the leader of a group, if the leader is known.
func (c *change) ask(ctx context.Context, g int, step peerpb.Step) (*peerpb.ChangeReply, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	req := &peerpb.ChangeRequest{Group: uint32(g), Step: step, Id: string(c.node.ID), Addr: c.node.Addr}
	group := c.n.groups[g]
	if _, leads := group.leaderTerm(); leads {
		return group.change(ctx, req), nil
	}
	leader, ok := group.leader()
	if !ok || leader == c.n.cfg.NodeID || !c.n.PeerAlive(leader) {
		led := c.n.members.leaders(c.n.members.ask(ctx))[g]
		if led == nil {
			return outcome(peerpb.Outcome_OUTCOME_NOT_LEADER), nil
		}
		leader = bridge.NodeID(led.Leader)
	}
	client, err := c.n.peers.membersClient(ctx, leader)
	if err != nil {
		return nil, err
	}
	return client.Change(ctx, req)
}
