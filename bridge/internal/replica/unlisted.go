package replica

import (
	"sync"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// Records that are in nobody's list are counted on their way into the cache, so replays for clients do not
// count them again. Where there is a state, its index has the better count: it has old records too, and is saved.

// An Omission is a record of which clients get nothing.
type Omission struct {
	Offset port.Offset // in its partition: see ledger.Scale
	Fault  mapping.Fault
}

// A sharedTally is for all partitions of a topic or mapping.
type sharedTally struct {
	mu sync.Mutex
	mapping.UnmappedCounts
}

func (b *Replica) tallyOf(topic string) *sharedTally {
	t, _ := b.tallies.LoadOrStore(topic, new(sharedTally))
	return t.(*sharedTally)
}

// count counts the omissions among records that go into the cache. A cache may be filled twice, so it goes
// by their positions, which also grow when Kafka's offsets start again. The caller holds mu, unless the records are
// staged: then countStaged counts them later.
func (p *Partition) count(records []port.Record, positions []port.Position, to Rekeyed, staged *stagedRange) {
	p.tally.mu.Lock()
	defer p.tally.mu.Unlock()
	if len(to.Records) > 0 && len(to.Omitted) < to.Used {
		p.tally.AnyMapped = true
	}
	for _, o := range to.Omitted {
		i, _ := Search(records, o.Offset)
		if staged != nil {
			staged.omitted = append(staged.omitted, stagedOmission{o, positions[i]})
		} else if positions[i].After(p.counted) {
			p.counted = positions[i]
			p.tally.Add(p.TP.Partition, p.Scale.Kafka(o.Offset), o.Fault)
		}
	}
}

type stagedOmission struct {
	Omission
	at port.Position
}

// countStaged counts the omissions among the older records of a fill, except those up to a position, which were counted
// before that fill. The caller holds mu.
func (p *Partition) countStaged(omitted []stagedOmission, counted port.Position) {
	for _, o := range omitted {
		if !o.at.After(counted) {
			continue
		}
		if o.at.After(p.counted) {
			p.counted = o.at
		}
		p.tally.mu.Lock()
		p.tally.Add(p.TP.Partition, p.Scale.Kafka(o.Offset), o.Fault)
		p.tally.mu.Unlock()
	}
}

// Cuts reports whether the encoder hides fields of a topic or mapping.
func (b *Replica) Cuts(name string) bool { return b.cfg.cuts(name) }

// cuts also works without an Encoder, as in the Config with which samples are decoded.
func (c *Config) cuts(name string) bool { return c.Encoder != nil && c.Encoder.Cuts(name) }

// CannotCut reports whether the encoder withholds a value from the clients of the topic itself. It does not
// judge one that names a schema, because that is decoded only when a client reads it.
func (d Decoding) CannotCut(value []byte) bool {
	if !d.Cut {
		return false
	}
	if _, _, named := port.SplitSchema(value); named && d.ValuesWithSchema {
		return false
	}
	return cannotCut(value)
}

func cannotCut(value []byte) bool { return value != nil && fields.Object(value) == nil }

// countUncut is count for a partition whose records keep their keys.
func (p *Partition) countUncut(records []port.Record, positions []port.Position, staged *stagedRange) {
	to := Rekeyed{Records: records, Used: len(records)}
	for _, r := range records {
		if p.decoder.CannotCut(r.Value) {
			to.Omitted = append(to.Omitted, Omission{r.Offset, mapping.FaultProjection})
		}
	}
	p.count(records, positions, to, staged)
}

// Unlisted returns the counts of each topic and mapping that exists.
func (b *Replica) Unlisted() map[string][]port.Unlisted {
	all := make(map[string][]port.Unlisted)
	for name, value := range b.tallies.Range {
		topic, t := name.(string), value.(*sharedTally)
		t.mu.Lock()
		tally := t.Snapshot()
		t.mu.Unlock()
		if _, exists := b.TopicMeta(topic); exists && len(tally.Counts) > 0 {
			all[topic] = tally.Report(topic, b.Mapping(topic), mapping.RowsUnknown)
		}
	}
	return all
}
