package node

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// This file has the subscribers of TestStormOfDisasters, and what they are promised.

// failoverDuplicates is how many records a subscriber may get again after a failover to a mirror that at most lags. It
// is far below what a replay of the topic would bring.
const failoverDuplicates = 30

type disasterSubscriber struct {
	intermittentWatcher
	name    string
	isPhone bool // A phone stays offline through some events.
	list    *stateClient
	// allowedDuplicates includes the duplicates up to the last check. Records from the past count as duplicates.
	allowedDuplicates int
}

// summary returns the first and the last record of each run of consecutive positions, and the gaps.
func (sub *disasterSubscriber) summary() (text string) {
	records, _ := sub.snapshot()
	for _, tp := range disasterPartitionsOf(disasterEvents) {
		list, first := records[tp.Partition], 0
		for i, r := range list {
			if i+1 == len(list) || list[i+1].pos != (place{r.pos.Epoch, r.pos.Seqno + 1}) {
				text += fmt.Sprintf("\nin partition %d from %v: %s to %s", tp.Partition, list[first].pos, list[first].text, r.text)
				first = i + 1
			}
		}
	}
	for _, f := range sub.gapList() {
		text += fmt.Sprintf("\nthe gap %s at %v", f.Gap+f.Reason, f.At)
	}
	return text
}

func (s *disasterStorm) subscribeAll() {
	var addrs []string
	for i := range s.nodes {
		addrs = append(addrs, s.addr(i))
	}
	for i, name := range []string{"connected", "connected, of a mapping", "phone", "phone, of a mapping"} {
		sub := &disasterSubscriber{name: name, isPhone: strings.HasPrefix(name, "phone")}
		dial := func(attempt int) string {
			for mustWait := attempt > 0; mustWait && s.t.Context().Err() == nil; mustWait = sub.isOffline.Load() {
				time.Sleep(300 * time.Millisecond)
			}
			return addrs[(i+attempt)%len(addrs)]
		}
		if strings.HasSuffix(name, "mapping") {
			sub.watcher = watch(s.t, "/copy/*", 0, dial)
		} else {
			sub.watcher = watch(s.t, "/"+disasterEvents+"/*", 0, dial)
			sub.list = holdState(s.t, "/"+disasterOrders+"/*", dial)
		}
		s.subscribers = append(s.subscribers, sub)
	}
}

func (s *disasterStorm) togglePhones() {
	for _, sub := range s.subscribers {
		switch isOffline := sub.isOffline.Load(); {
		case isOffline && s.oneIn(5):
			s.note("%q returns", sub.name)
			sub.isOffline.Store(false)
		case !isOffline && sub.isPhone && s.oneIn(2):
			s.note("%q goes offline", sub.name)
			sub.goOffline()
			if sub.list != nil {
				sub.list.cut(false)
			}
		}
	}
}

// allowAnyDuplicates lifts the bound for each subscriber until it is checked the next time.
func (s *disasterStorm) allowAnyDuplicates() {
	for _, sub := range s.subscribers {
		sub.allowedDuplicates = math.MaxInt32
	}
}

func (s *disasterStorm) allowFailoverDuplicates() {
	for _, sub := range s.subscribers {
		sub.allowedDuplicates += failoverDuplicates
	}
	if s.isIrregular {
		s.allowAnyDuplicates()
	}
}

// bindingAndHeads returns what a failover or a seek changes on a node.
func (a *aNode) bindingAndHeads() string {
	text := fmt.Sprintf("%+v", a.node.kafkaGate.Report().Binding)
	for _, p := range a.node.bridge.PartitionStatuses() {
		text += fmt.Sprintf(", %s/%d at [%d %d] and offset %d", p.Topic, p.Partition, p.Epoch, p.Seqno, p.Next)
	}
	return text
}

// awaitAgreement waits until all nodes have reached the current Kafka and applied the same entries. It returns their
// bindingAndHeads.
func (s *disasterStorm) awaitAgreement() (agreed string) {
	s.t.Helper()
	s.await("the nodes to agree", func() bool {
		for i, a := range s.nodes {
			if !a.node.isUp() || a.node.kafkaGate.Report().Reached != s.current.id {
				return false
			}
			if i == 0 {
				agreed = a.bindingAndHeads()
			}
			isCaughtUp, _ := a.node.replication.CaughtUp()
			if !isCaughtUp || a.bindingAndHeads() != agreed {
				return false
			}
		}
		return true
	})
	return agreed
}

func (s *disasterStorm) checkUnchanged(before, by string) {
	s.t.Helper()
	time.Sleep(300 * time.Millisecond) // A change would reach the other nodes in this time.
	for _, a := range s.nodes {
		after := a.bindingAndHeads()
		if after != before {
			s.t.Fatalf("%s has changed node %s\nfrom %s\nto   %s", by, a.cfg.NodeID, before, after)
		}
	}
}

// awaitIngested waits until all nodes have read all that the current Kafka has.
func (s *disasterStorm) awaitIngested() {
	s.t.Helper()
	for _, a := range s.nodes {
		for tp, log := range s.current.logs {
			s.await(fmt.Sprintf("%s to read %v up to offset %d", a.cfg.NodeID, tp, len(log)), func() bool {
				return a.node.isUp() && len(a.node.bridge.Unmoved()) == 0 && slices.ContainsFunc(a.node.bridge.PartitionStatuses(), func(p bridge.PartitionStatus) bool {
					return p.Topic == tp.Topic && p.Partition == tp.Partition && int(p.Next) == len(log)
				})
			})
		}
	}
}

// check waits until the subscribers that are online are up to date, and compares what they have with the current Kafka.
func (s *disasterStorm) check() {
	s.t.Helper()
	s.note("the subscribers are checked")
	s.write("last", time.Now())
	s.awaitIngested()
	state := map[string]string{}
	for _, r := range s.current.logs[bridge.TopicPartition{Topic: disasterOrders}] {
		state["/"+disasterOrders+"/"+r.key] = r.value
	}
	for _, sub := range s.subscribers {
		if sub.isOffline.Load() {
			continue
		}
		s.checkStream(sub)
		if sub.list != nil {
			sub.list.await(state)
		}
	}
}

func (s *disasterStorm) checkStream(sub *disasterSubscriber) {
	s.t.Helper()
	var missing []string
	var duplicates int
	for end := time.Now().Add(stormRecoveryTimeout); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		missing, duplicates = s.compareStream(sub)
		if len(missing) == 0 {
			break
		}
	}
	switch problems := sub.problemList(); {
	case len(problems) > 0:
		s.t.Fatalf("subscriber %q: %v", sub.name, problems[:min(5, len(problems))])
	case len(missing) > 0:
		s.t.Fatalf("subscriber %q misses %d records, such as %v; it has%s", sub.name, len(missing), missing[:min(8, len(missing))], sub.summary())
	case duplicates > sub.allowedDuplicates:
		s.t.Errorf("subscriber %q has %d duplicates, want at most %d; it has%s", sub.name, duplicates, sub.allowedDuplicates, sub.summary())
	}
	sub.allowedDuplicates = duplicates
}

func (s *disasterStorm) compareStream(sub *disasterSubscriber) (missing []string, duplicates int) {
	records, _ := sub.snapshot()
	for _, tp := range disasterPartitionsOf(disasterEvents) {
		has := map[string]bool{}
		for _, r := range records[tp.Partition] {
			if has[r.text] || strings.Contains(r.text, pastWord) {
				duplicates++
			}
			has[r.text] = true
		}
		for offset, r := range s.current.logs[tp] {
			if !has[r.value] && !s.passed[r.value] {
				missing = append(missing, fmt.Sprintf("%s at %d/%d", r.value, tp.Partition, offset))
			}
		}
	}
	return missing, duplicates
}

// finish lets the phones return only when the cluster has assigned new positions, which could be mistaken for theirs.
func (s *disasterStorm) finish() {
	s.check()
	history := watch(s.t, "/"+disasterEvents+"/*", -1, s.addr)
	watchers := []*watcher{history}
	for _, sub := range s.subscribers {
		sub.isOffline.Store(false)
		watchers = append(watchers, sub.watcher)
	}
	s.check()
	s.await("the history", history.isLive)
	samePositions(s.t, watchers...)
}
