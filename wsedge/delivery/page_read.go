package delivery

import (
	"context"
	"errors"
	"math"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A pageReader reads the records of a page's keys.
type pageReader struct {
	lists   *listReader
	pager   Pager
	topic   string
	numbers []int32        // of the partitions, by ListedKey.Part
	filter  *filter.Filter // nil: all records

	atOnce              int // how many keys to read at a time; fewer when records have been large
	readKeys, readBytes int
	fetched             bool // from Kafka
}

func newPageReader(ctx context.Context, svc *Service, pager Pager, topic string, partitions []int32, wants *filter.Filter) pageReader {
	return pageReader{lists: &listReader{svc: svc, who: rights.UserIn(ctx), place: placeOf(0)}, pager: pager, topic: topic, numbers: partitions, filter: wants, atOnce: maxPageKeys}
}

var (
	errLargeRecords = errors.New("the records are too large to read together")
	errKeysChange   = errors.New("the records of a page are compacted away while they are read")
)

// read returns rows for the first of some keys: at least one, and only so many that their frames
// have no more than about most bytes.
func (r *pageReader) read(ctx context.Context, keys []bridge.ListedKey, most int) ([]pageRow, error) {
	for {
		rows := make([]pageRow, min(len(keys), r.atOnce))
		if r.readKeys+len(rows) > shortList || r.readBytes > maxPageBytes {
			r.lists.place = 0 // a search lets short lists pass
		}
		byPart := make(map[int][]*pageRow)
		for i := range rows {
			// A key without a record is passed at once, also in an order by time.
			rows[i] = pageRow{ListedKey: keys[i], time: math.MaxInt64}
			byPart[keys[i].Part] = append(byPart[keys[i].Part], &rows[i])
		}
		room := most
		if len(rows) == 1 {
			room = math.MaxInt
		}
		var err error
		for part, some := range byPart {
			if err = r.fill(ctx, bridge.TopicPartition{Topic: r.topic, Partition: r.numbers[part]}, some, &room); err != nil {
				break
			}
		}
		if !errors.Is(err, errLargeRecords) {
			r.readKeys += len(rows)
			return rows, err
		}
		r.atOnce = max(1, len(rows)/4)
	}
}

// fill reads the records of rows in one partition, and takes their bytes from room. Kafka may
// compact a record away after it was listed; then the key's newer one is read.
func (r *pageReader) fill(ctx context.Context, tp bridge.TopicPartition, rows []*pageRow, room *int) error {
	unread := make(map[string]*pageRow, len(rows))
	for _, row := range rows {
		unread[string(row.Key)] = row
	}
	const attempts = 5
	for range attempts {
		keys := make([][]byte, 0, len(unread))
		for _, row := range unread {
			keys = append(keys, row.Key)
		}
		state, err := r.pager.StateOfKeys(ctx, tp, keys)
		if err != nil {
			return err
		}
		read := 0
		err = r.lists.read(ctx, state, func(run bridge.Replayed) error {
			r.fetched = r.fetched || run.Fetched > 0
			r.readBytes += replayedBytes(bridge.Replayed{Records: run.Records})
			for i := range run.Records {
				rec := &run.Records[i]
				if row := unread[string(rec.Key)]; row != nil {
					delete(unread, string(rec.Key))
					row.pos, row.time, row.frame = rec.Pos, rec.Timestamp, r.frameOf(tp, rec)
					if *room -= len(row.frame); *room < 0 {
						return errLargeRecords
					}
				}
			}
			if read += len(run.Records); run.Gap != "" {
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
	}
	return errKeysChange
}

// frameOf returns the frame of a record, or nil if it is not for the page.
func (r *pageReader) frameOf(tp bridge.TopicPartition, rec *bridge.ReplayedRecord) []byte {
	frame := r.lists.svc.Encoder.AppendMsg(nil, tp, rec.Record, rec.Pos, bridge.Position{}, false)
	if r.lists.svc.Encoder.IsNull(frame) || r.filter != nil && !r.filter.Test(wsframe.Payload(frame)) {
		return nil
	}
	return frame
}
