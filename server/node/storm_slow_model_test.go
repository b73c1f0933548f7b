package node

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A ticketVersion is a record of the topic that slow readers follow.
type ticketVersion struct {
	id        int // The value has it as n.
	key       string
	partition int32
	team      int
	priority  int
	isOpen    bool
	isDeleted bool
	ackedAt   time.Time // zero: Kafka has not confirmed it yet
}

// prioritySegments has the priorities in use, as a sorted mapping writes them in descending order.
var prioritySegments = map[int]string{9: "f8y90z", 12: "f8y887z", 99: "f8y800z"}

// A ticketView is what a subscription asks for.
type ticketView struct {
	subject  string
	isPlain  bool // It has no state.
	onlyOpen bool
	conflate time.Duration
	limit    int    // of its page, with `within`
	lastKey  string // of that page; empty if the page has all rows
	// resumedAt is set if the list has resumed while nodes were isolated, see mayAwaitReplacement.
	resumedAt time.Time
}

// subjectOf returns the subject of a version in the view, or "" if the view has no row for it.
func (v ticketView) subjectOf(r *ticketVersion) string {
	topic, key := strings.Split(v.subject, "/")[1], r.key
	switch topic {
	case "queue":
		key = fmt.Sprintf("%d/%s", r.team, key)
	case "ranked":
		key = fmt.Sprintf("%d/%s/%s", r.team, prioritySegments[r.priority], key)
	}
	subject := "/" + topic + "/" + key
	isWanted := strings.HasPrefix(subject, strings.TrimSuffix(v.subject, "*")) && (r.isOpen || !v.onlyOpen)
	if r.isDeleted || !isWanted || v.lastKey != "" && key > v.lastKey {
		return ""
	}
	return subject
}

// ticketModel has all versions in Kafka's order.
type ticketModel struct {
	all         []*ticketVersion
	byKey       map[string][]*ticketVersion
	byPartition [deskPartitions][]*ticketVersion
}

func (m *ticketModel) add(r *ticketVersion) {
	r.id = len(m.all)
	m.all = append(m.all, r)
	m.byKey[r.key] = append(m.byKey[r.key], r)
	m.byPartition[r.partition] = append(m.byPartition[r.partition], r)
}

// since returns the version that a key had at some time, and all later ones.
func (m *ticketModel) since(key string, at time.Time) []*ticketVersion {
	versions := m.byKey[key]
	for len(versions) > 1 && !versions[1].ackedAt.IsZero() && !versions[1].ackedAt.After(at) {
		versions = versions[1:]
	}
	return versions
}

// mayAwaitReplacement is for a limit of I11. The list's former node may have skipped old versions of a key for a recent
// one, which it had not sent yet. A new node that still lacks the recent version cannot know that.
func (m *ticketModel) mayAwaitReplacement(v ticketView, key string, at time.Time) bool {
	return slices.ContainsFunc(m.byKey[key], func(r *ticketVersion) bool { return r.ackedAt.After(at) && r.ackedAt.Before(v.resumedAt) })
}

// missingChange describes a change that Kafka had at some time and that a list lacks, or returns "". rows has the ids
// of versions by subject.
func (m *ticketModel) missingChange(v ticketView, rows map[string]int, at time.Time) string {
	shown := map[string]bool{}
	for subject, id := range rows {
		r := m.all[id]
		shown[r.key] = true
		if v.subjectOf(r) != subject {
			return fmt.Sprintf("%s has %+v, which does not belong there", subject, r)
		}
		oldest := m.since(r.key, at)[0]
		if id < oldest.id && !m.mayAwaitReplacement(v, r.key, at) {
			return fmt.Sprintf("%s has version %d, and not %d of %v ago", subject, id, oldest.id, time.Since(oldest.ackedAt))
		}
	}
	for key := range m.byKey {
		versions := m.since(key, at)
		mayBeAbsent := slices.ContainsFunc(versions, func(r *ticketVersion) bool { return v.subjectOf(r) == "" })
		if !shown[key] && !mayBeAbsent && !m.mayAwaitReplacement(v, key, at) {
			return fmt.Sprintf("%s is missing, which got version %d %v ago", key, versions[0].id, time.Since(versions[0].ackedAt))
		}
	}
	return ""
}

func (m *ticketModel) ends() (ends [deskPartitions]int) {
	for p, versions := range m.byPartition {
		ends[p] = len(versions)
	}
	return ends
}
