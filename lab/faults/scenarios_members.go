package faults

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// memberScenarios add and remove nodes.
func memberScenarios() []Scenario {
	return []Scenario{
		{Name: "member-swap", About: "a node is added and a coordinator removed, then stopped", Spare: 1, Silence: 2 * time.Second,
			Run: repeat(1, swapMember)},
		{Name: "member-replace", About: "kill −9 of a coordinator for good; a node with another name replaces it", Spare: 1, Silence: 2 * time.Second,
			Run: repeat(1, replaceMember)},
		{Name: "member-kill", About: "kill −9 while a node is added: of the node that drives the change, then of the leader of group 0; asking again finishes it",
			Spare: 2, Silence: 5 * time.Second, Run: repeat(1, brokenOffAdd)},
	}
}

// member returns the number of a random running node that is not in but.
func member(r *Rig, but ...int) int {
	for {
		i := r.Rand.IntN(r.Nodes.Len())
		if r.Nodes.Running(i) && !slices.Contains(but, i) {
			return i
		}
	}
}

// join starts a new node, adds it to the cluster through another node, and waits until it is ready.
func join(ctx context.Context, r *Rig, but ...int) error {
	i, err := r.Nodes.Join()
	if err != nil {
		return err
	}
	r.Note("%s is started", r.Nodes.Name(i))
	if err := takeIn(ctx, r, i, member(r, append(but, i)...)); err != nil {
		return err
	}
	if err := r.Nodes.WaitReady(ctx); err != nil {
		return err
	}
	r.Note("all ready")
	return nil
}

// takeIn adds a started node to the cluster when it waits for that. It sends only one request,
// because a repeated one would hide that the first was refused.
func takeIn(ctx context.Context, r *Rig, i, asked int) error {
	if err := r.Nodes.WaitJoinable(ctx, i); err != nil {
		return err
	}
	r.Note("%s is asked to add %s", r.Nodes.Name(asked), r.Nodes.Name(i))
	if err := r.Nodes.AddMember(ctx, asked, i, nil); err != nil {
		return err
	}
	r.Note("%s is a member", r.Nodes.Name(i))
	return nil
}

func swapMember(ctx context.Context, r *Rig) error {
	if err := join(ctx, r); err != nil {
		return err
	}
	if err := r.Pause(ctx, time.Second, 3*time.Second); err != nil {
		return err
	}
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	asked := member(r) // this may be the node that is removed
	r.Note("%s is asked to remove %s", r.Nodes.Name(asked), r.Nodes.Name(i))
	if err := r.Nodes.RemoveMember(ctx, asked, i); err != nil {
		return err
	}
	r.Note("SIGTERM %s", r.Nodes.Name(i))
	if err := r.Nodes.Stop(i); err != nil {
		return err
	}
	return r.Nodes.Settled(ctx, r.Topic, r.Parts)
}

func replaceMember(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	r.Note("kill %s, for good", r.Nodes.Name(i))
	r.Nodes.Kill(i)
	if err := r.Pause(ctx, 0, 3*time.Second); err != nil {
		return err
	}
	if err := r.recovered(ctx); err != nil {
		return err
	}
	if err := replace(ctx, r, i, r.Rand.IntN(2) == 0); err != nil {
		return err
	}
	return r.Nodes.Settled(ctx, r.Topic, r.Parts)
}

// replace removes a dead node and adds another one, or first adds and then removes. Any refusal is
// an error.
func replace(ctx context.Context, r *Rig, i int, addFirst bool) error {
	remove := func() error {
		asked := member(r, i)
		r.Note("%s is asked to remove %s", r.Nodes.Name(asked), r.Nodes.Name(i))
		return r.Nodes.RemoveMember(ctx, asked, i)
	}
	add := func() error { return join(ctx, r, i) }
	first, second := remove, add
	if addFirst {
		first, second = add, remove
	}
	if err := first(); err != nil {
		return err
	}
	return second()
}

// brokenOffAdd kills a node while another one is being added. First it kills the node that adds it,
// and in a second round the leader of group 0, whose log has the unfinished change. The same
// command, sent to a living node, must finish the change while the killed node is still down.
func brokenOffAdd(ctx context.Context, r *Rig) error {
	for _, driver := range []bool{true, false} {
		i, err := r.Nodes.Join()
		if err != nil {
			return err
		}
		r.Note("%s is started", r.Nodes.Name(i))
		if err := r.Nodes.WaitJoinable(ctx, i); err != nil {
			return err
		}
		asked := member(r, i)
		victim := asked
		if !driver {
			if victim, err = r.Nodes.Leader(ctx, asked, 0); err != nil {
				return err
			}
			asked = member(r, i, victim)
		}
		if err := r.addAndKill(ctx, i, asked, victim); err != nil {
			return err
		}
		again := member(r, i)
		r.Note("%s is asked to add %s", r.Nodes.Name(again), r.Nodes.Name(i))
		if err := r.Nodes.AddMember(ctx, again, i, nil); err != nil {
			return fmt.Errorf("run again, after %s was killed: %w", r.Nodes.Name(victim), err)
		}
		r.Note("%s is a member", r.Nodes.Name(i))
		if err := r.recovered(ctx); err != nil {
			return err
		}
		if err := restart(ctx, r, false, victim); err != nil {
			return err
		}
		switch votes, groups, err := r.Nodes.Votes(ctx, victim, i); {
		case err != nil:
			return err
		case votes != groups || groups == 0:
			return fmt.Errorf("%s was added, and votes in %d of %d groups", r.Nodes.Name(i), votes, groups)
		}
		if err := r.Pause(ctx, time.Second, 2*time.Second); err != nil {
			return err
		}
	}
	return nil
}

// halfWay is the number of groups, of eight, in which the new node has a vote when the other node
// is killed.
const halfWay = 4

// addAndKill asks a node to add node i, and kills the victim when half of that is done. The request
// may fail or succeed, unless the victim was the asked node.
func (r *Rig) addAndKill(ctx context.Context, i, asked, victim int) error {
	r.Note("%s is asked to add %s", r.Nodes.Name(asked), r.Nodes.Name(i))
	votes := 0
	err := r.Nodes.AddMember(ctx, asked, i, func(progress string) {
		r.Note("  %s", progress)
		if !strings.Contains(progress, " votes (") {
			return
		}
		if votes++; votes == halfWay {
			r.Kill(victim)
		}
	})
	switch {
	case votes < halfWay && err != nil:
		return err
	case votes < halfWay:
		return fmt.Errorf("%s was added when it had votes in %d groups, so no node was killed in the meantime", r.Nodes.Name(i), votes)
	case err == nil && asked == victim:
		return fmt.Errorf("%s finished what it was killed in the middle of", r.Nodes.Name(asked))
	}
	r.Note("it ended with: %v", err)
	return nil
}
