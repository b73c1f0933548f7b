package node

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
)

// This file is the model of TestStormOfStates: all that was written to the topic orders, and what a
// client may hold of it. It shares no code with the nodes.

const shopPartitions = 3

// offsets has an offset for each partition.
type offsets [shopPartitions]int64

func (o offsets) max(other offsets) offsets {
	for p := range o {
		o[p] = max(o[p], other[p])
	}
	return o
}

func (o offsets) min(other offsets) offsets {
	for p := range o {
		o[p] = min(o[p], other[p])
	}
	return o
}

// partitioners choose as Java's client does, and as librdkafka does.
var partitioners = [2]func(key string) int{
	func(key string) int { return int(bridge.PartitionFor([]byte(key), shopPartitions)) },
	func(key string) int { return int(crc32.ChecksumIEEE([]byte(key)) % shopPartitions) },
}

// A sale is a record of the topic.
type sale struct {
	key            string
	partition      int
	offset, time   int64
	deleted, open  bool
	customer, shop int
	value          string // names the partition and the offset, so no two are the same
}

// beats orders records of different partitions.
func (r *sale) beats(other *sale) bool {
	kind := map[bool]int{true: 1}
	return other == nil || cmp.Or(cmp.Compare(r.time, other.time), kind[r.deleted]-kind[other.deleted], r.partition-other.partition) > 0
}

// shopSettings are the settings of a node that change what clients get.
type shopSettings struct {
	byShop bool // the mapping uses the field shop, not customer
	text   bool // values come as text, not as JSON
}

// A view is what a client asks for, on a node with some settings.
type view struct {
	subject string
	open    bool // only the records that match open=true
	shopSettings
}

// show returns the subject and the content of a record for a client, or nothing.
func (v view) show(r *sale) (subject, content string) {
	if r == nil || r.deleted || v.open && (!r.open || v.text) { // a text has no fields
		return "", ""
	}
	subject, content = "/orders/"+r.key, r.value
	if owner := r.customer; strings.HasPrefix(v.subject, "/mine/") {
		if v.byShop {
			owner = r.shop
		}
		subject = fmt.Sprintf("/mine/%d/%s", owner, r.key)
	}
	if prefix, pattern := strings.CutSuffix(v.subject, "*"); subject != v.subject && !(pattern && strings.HasPrefix(subject, prefix)) {
		return "", ""
	}
	if v.text {
		content = "text " + content
	}
	return subject, content
}

// A floor is what a state must have at least.
type floor struct {
	read   offsets // all records before these
	starts offsets // no record before these
}

type shopModel struct {
	keys      map[string]*[shopPartitions][]*sale
	ends      offsets
	starts    offsets // retention has removed all records before these
	forgotten int64   // compaction may have removed deletions up to this time
}

func (m *shopModel) add(r *sale) {
	r.offset = m.ends[r.partition]
	m.ends[r.partition]++
	if !r.deleted {
		r.value = fmt.Sprintf(`{"customer":%d,"shop":%d,"open":%t,"partition":%d,"offset":%d}`, r.customer, r.shop, r.open, r.partition, r.offset)
	}
	if m.keys[r.key] == nil {
		m.keys[r.key] = new([shopPartitions][]*sale)
	}
	m.keys[r.key][r.partition] = append(m.keys[r.key][r.partition], r)
}

// rows returns what a node may take for the newest record of a key in one partition; nil: none.
//
// It may have read up to any place after the floor. What Kafka has removed counts as a deletion if the
// node has seen it, and for nothing if not: no node can know that it had beaten another partition's.
func (m *shopModel) rows(records []*sale, f floor) (rows []*sale) {
	if len(records) == 0 || records[0].offset >= f.read[records[0].partition] {
		rows = append(rows, nil)
	}
	for i, r := range records {
		if i+1 < len(records) && records[i+1].offset < f.read[r.partition] {
			continue
		}
		if r.offset >= f.starts[r.partition] {
			rows = append(rows, r)
		}
		if r.offset < m.starts[r.partition] || r.deleted && r.time <= m.forgotten {
			latest := slices.MaxFunc(records[:i+1], func(a, b *sale) int { return cmp.Compare(a.time, b.time) })
			rows = append(rows, nil, &sale{partition: r.partition, time: latest.time, deleted: true})
		}
	}
	return rows
}

// winners returns the records that may decide what a key is; nil: none. Partitions are read in any
// order, so each row of one may meet each of another.
func (m *shopModel) winners(key string, f floor) map[*sale]bool {
	winners := map[*sale]bool{nil: true}
	for _, records := range m.keys[key] {
		next := map[*sale]bool{}
		for _, r := range m.rows(records, f) {
			for w := range winners {
				if r != nil && r.beats(w) {
					w = r
				}
				next[w] = true
			}
		}
		winners = next
	}
	return winners
}

// judge returns what is wrong with the contents that a client holds, by subject.
func (m *shopModel) judge(held map[string]string, v view, f floor) (wrong []string) {
	rest := maps.Clone(held)
	for key := range m.keys {
		winners, allowed := m.winners(key, f), map[string][]string{}
		for w := range winners {
			if subject, content := v.show(w); subject != "" {
				allowed[subject] = append(allowed[subject], content)
			}
		}
		for subject, contents := range allowed {
			if len(contents) < len(winners) {
				contents = append(contents, "")
			}
			if delete(rest, subject); !slices.Contains(contents, held[subject]) {
				wrong = append(wrong, fmt.Sprintf("%s is %#q, want one of %#q%s", subject, held[subject], contents, m.history(subject)))
			}
		}
	}
	for subject, content := range rest {
		wrong = append(wrong, fmt.Sprintf("%s is %#q, want nothing%s", subject, content, m.history(subject)))
	}
	slices.Sort(wrong)
	return wrong
}

// keyOf returns the key in Kafka that a subject ends with.
func keyOf(subject string) string {
	parts := strings.Split(subject, "/")
	return strings.Join(parts[len(parts)-2:], "/")
}

// history lists the last records of a subject's key.
func (m *shopModel) history(subject string) (text string) {
	for _, records := range cmp.Or(m.keys[keyOf(subject)], new([shopPartitions][]*sale)) {
		for _, r := range records[max(0, len(records)-4):] {
			text += fmt.Sprintf("\n\tpartition %d, offset %d, ts %d: %s", r.partition, r.offset, r.time, cmp.Or(r.value, "null"))
		}
	}
	return text
}
