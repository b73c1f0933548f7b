package main

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	maxAge         = 24 * time.Hour // of a comment that is still worth a notification
	maxComments    = 50             // the newest ones of a ticket
	maxDevices     = 10             // the newest ones of a user
	maxDeviceBytes = 4096
)

type ticket struct {
	Team, Title, Assignee string
}

type comment struct {
	ID, Ticket   int
	Author, Text string
	Created      time.Time

	key     string
	written time.Time // to Kafka. No app can have shown it earlier.
}

type device struct {
	key        string // user/id
	value      []byte // for the sendFunc
	registered time.Time
}

// tables has what the topics say. Only their records add to it.
type tables struct {
	tickets  map[string]ticket
	members  map[string]struct{} // by user/team
	receipts map[string]receipt  // by user/ticket
	pushed   map[string]progress // by user/device
	comments map[int][]comment   // by ticket, the oldest first
	devices  map[string][]device // by user, the oldest first
}

// A receipt says that the user has seen a ticket's comments up to this one.
type receipt struct {
	Comment int

	written time.Time // to Kafka. The comments that it confirms are older.
}

func newTables() *tables {
	return &tables{
		tickets:  map[string]ticket{},
		members:  map[string]struct{}{},
		receipts: map[string]receipt{},
		pushed:   map[string]progress{},
		comments: map[int][]comment{},
		devices:  map[string][]device{},
	}
}

// apply takes the user of a device or a receipt from its key, because the node has checked that and not the value.
func (t *tables) apply(r *kgo.Record, now time.Time) {
	switch r.Topic {
	case "tickets":
		setRow(t.tickets, r)
	case "members":
		setRow(t.members, r)
	case "pushed":
		setRow(t.pushed, r)
	case "receipts":
		// A tab that was offline may confirm less than another one already has.
		seen := receipt{written: r.Timestamp}
		if json.Unmarshal(r.Value, &seen) == nil && seen.Comment > t.receipts[string(r.Key)].Comment {
			t.receipts[string(r.Key)] = seen
		}
	case "comments":
		t.setComment(r, now)
	case "devices":
		t.setDevice(r)
	}
}

// setRow deletes the row for a tombstone, and also for a value that it cannot read.
func setRow[Row any](table map[string]Row, r *kgo.Record) {
	var row Row
	if json.Unmarshal(r.Value, &row) != nil {
		delete(table, string(r.Key))
		return
	}
	table[string(r.Key)] = row
}

func (t *tables) setComment(r *kgo.Record, now time.Time) {
	c := comment{key: string(r.Key), written: r.Timestamp}
	isSame := func(other comment) bool { return other.key == c.key }
	if r.Value == nil { // A tombstone does not name its ticket.
		for id, thread := range t.comments {
			t.comments[id] = slices.DeleteFunc(thread, isSame)
		}
	}
	if json.Unmarshal(r.Value, &c) != nil || now.Sub(c.Created) > maxAge {
		return
	}
	thread := append(slices.DeleteFunc(t.comments[c.Ticket], isSame), c)
	slices.SortFunc(thread, func(a, b comment) int { return cmp.Compare(a.ID, b.ID) })
	t.comments[c.Ticket] = thread[max(0, len(thread)-maxComments):]
}

func (t *tables) setDevice(r *kgo.Record) {
	key := string(r.Key)
	user, _, _ := strings.Cut(key, "/")
	devices := slices.DeleteFunc(t.devices[user], func(d device) bool { return d.key == key })
	if r.Value != nil && len(r.Value) <= maxDeviceBytes {
		devices = append(devices, device{key: key, value: slices.Clone(r.Value), registered: r.Timestamp})
	}
	slices.SortStableFunc(devices, func(a, b device) int { return a.registered.Compare(b.registered) })
	t.devices[user] = devices
}

// prune drops what no longer matters, and returns tombstones for the devices that a user has too many.
func (t *tables) prune(now time.Time) (tombstones []*kgo.Record) {
	isOld := func(created time.Time) bool { return now.Sub(created) > maxAge }
	for id, thread := range t.comments {
		t.comments[id] = slices.DeleteFunc(thread, func(c comment) bool { return isOld(c.Created) })
		if len(t.comments[id]) == 0 {
			delete(t.comments, id)
		}
	}
	maps.DeleteFunc(t.receipts, func(_ string, r receipt) bool { return isOld(r.written) })
	for key, p := range t.pushed {
		maps.DeleteFunc(p.Comments, func(ticket, _ int) bool { return t.comments[ticket] == nil })
		if len(p.Comments) == 0 && isOld(p.NotBefore) {
			delete(t.pushed, key)
		}
	}
	for user, devices := range t.devices {
		surplus := max(0, len(devices)-maxDevices)
		for _, d := range devices[:surplus] {
			tombstones = append(tombstones, tombstone("devices", d.key))
		}
		t.devices[user] = devices[surplus:]
	}
	return tombstones
}
