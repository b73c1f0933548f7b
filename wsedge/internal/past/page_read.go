package past

import (
	"context"
	"errors"
	"math"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A pageReader reads the records of a page's keys.
type pageReader struct {
	lists   *ListReader
	pager   Pager
	topic   string
	numbers []int32        // the partition numbers, indexed by ListedKey.Part
	filter  *filter.Filter // nil selects all records

	batchKeys           int // how many keys to read at a time; reduced if records turn out to be large
	readKeys, readBytes int
	fetched             bool // whether any record came from Kafka
}

func newPageReader(ctx context.Context, svc *Service, pager Pager, topic string, partitions []int32, match *filter.Filter) pageReader {
	return pageReader{lists: svc.newListReader(rights.UserIn(ctx), priorityOf(0)), pager: pager, topic: topic, numbers: partitions, filter: match, batchKeys: maxPageKeys}
}

var (
	errLargeRecords     = errors.New("the records are too large to read together")
	errKeysKeepChanging = errors.New("the records of a page are compacted away while they are read")
)

// read returns the rows for a prefix of keys. It returns at least one row, and otherwise only as many as fit
// into about most bytes of frames.
func (r *pageReader) read(ctx context.Context, keys []bridge.ListedKey, most int) ([]pageRow, error) {
	for {
		rows := make([]pageRow, min(len(keys), r.batchKeys))
		if r.readKeys+len(rows) > maxShortList || r.readBytes > maxPageBytes {
			// A page that reads this much is scheduled as a long list, so that short lists overtake it.
			setPriority(r.lists.cpu, listPriority{})
		}
		byPart := make([][]*pageRow, len(r.numbers))
		for i := range rows {
			// A key whose record is gone keeps the maximum time, so a merge by time skips it at once.
			rows[i] = pageRow{ListedKey: keys[i], time: math.MaxInt64}
			byPart[keys[i].Part] = append(byPart[keys[i].Part], &rows[i])
		}
		room := most
		if len(rows) == 1 {
			room = math.MaxInt
		}
		err := r.fillAll(ctx, byPart, &room)
		if !errors.Is(err, errLargeRecords) {
			r.readKeys += len(rows)
			return rows, err
		}
		r.batchKeys = max(1, len(rows)/4)
	}
}

// fillAll reads the records of the rows of each partition. It keeps the CPU permit unless it waits.
func (r *pageReader) fillAll(ctx context.Context, byPart [][]*pageRow, room *int) error {
	keys := make([][][]byte, len(byPart))
	for part, rows := range byPart {
		for _, row := range rows {
			keys[part] = append(keys[part], row.Key)
		}
	}
	states, err := statesOfKeys(r.lists.cpu.UntilWait(ctx), r.pager, r.topic, r.numbers, keys)
	for part := 0; part < len(states) && err == nil; part++ {
		if states[part] != nil {
			err = r.fill(ctx, bridge.TopicPartition{Topic: r.topic, Partition: r.numbers[part]}, states[part], byPart[part], room)
		}
	}
	return err
}

// statesOfKeys queries the keys of each of the partitions. A partition without keys has no state. The others share
// their requests to the disk or the voter.
func statesOfKeys(ctx context.Context, pager Pager, topic string, partitions []int32, keys [][][]byte) ([]*bridge.State, error) {
	states := make([]*bridge.State, len(partitions))
	var first port.StateList
	for i, partition := range partitions {
		if len(keys[i]) == 0 {
			continue
		}
		state, err := pager.StateOfKeys(ctx, bridge.TopicPartition{Topic: topic, Partition: partition}, keys[i])
		if err != nil {
			return nil, err
		}
		states[i] = state
		if first == nil {
			first = state.List
		} else {
			state.List.PrefetchWith(first)
		}
	}
	return states, nil
}

// fill reads the records of rows in one partition from their state, and subtracts their size from room. If compaction
// has removed a record since it was listed, fill retries with the key's newer record.
func (r *pageReader) fill(ctx context.Context, tp bridge.TopicPartition, state *bridge.State, rows []*pageRow, room *int) error {
	unread := make(map[string]*pageRow, len(rows))
	for _, row := range rows {
		unread[string(row.Key)] = row
	}
	const attempts = 5
	for range attempts {
		read := 0
		err := r.lists.read(ctx, state, func(batch bridge.Replayed) error {
			r.fetched = r.fetched || batch.Fetched > 0
			r.readBytes += replayedBytes(bridge.Replayed{Records: batch.Records})
			for i := range batch.Records {
				rec := &batch.Records[i]
				if row := unread[string(rec.Key)]; row != nil {
					delete(unread, string(rec.Key))
					row.pos, row.time, row.frame = rec.Pos, rec.Timestamp, r.frameOf(tp, rec)
					if *room -= len(row.frame); *room < 0 {
						return errLargeRecords
					}
				}
			}
			if read += len(batch.Records); batch.Gap != "" {
				read++
			}
			if r.readBytes > 2*maxPageRead && len(rows) > 1 {
				return errLargeRecords
			}
			return nil
		})
		if err != nil || read >= state.Len() {
			return err
		}
		keys := make([][]byte, 0, len(unread))
		for _, row := range unread {
			keys = append(keys, row.Key)
		}
		state, err = r.pager.StateOfKeys(r.lists.cpu.UntilWait(ctx), tp, keys)
		if err != nil {
			return err
		}
	}
	return errKeysKeepChanging
}

// frameOf encodes a record. It returns nil for a tombstone, and for a record that does not match the filter.
func (r *pageReader) frameOf(tp bridge.TopicPartition, rec *bridge.ReplayedRecord) []byte {
	frame := r.lists.svc.Encoder.AppendMsg(nil, tp, rec.Record, rec.Pos, bridge.Position{}, false)
	if r.lists.svc.Encoder.IsNull(frame) || r.filter != nil && !r.filter.Test(wsframe.Payload(frame)) {
		return nil
	}
	return frame
}
