package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/bridge"
)

const (
	wakeBatch = 16 << 10
	// wakeFlush is the number of records between flushes. Only the last batch of a partition in each flush is not full.
	wakeFlush = 50_000
)

// A wakeTopic has the records that the phones have missed. All builds and runs read the same one.
type wakeTopic struct {
	*producer
	phones []string // A phone's name is its key, or the first segment of its keys.
	each   int      // Each phone has so many records.
	rooms  []string // A room's name is like a phone's. Each has roomRecords records.
}

func (t *wakeTopic) records() int { return len(t.phones)*t.each + len(t.rooms)*roomRecords }

// cacheBytes returns a size of the cache in which any build keeps the whole topic, also before it compresses.
func (t *wakeTopic) cacheBytes() int {
	const bytesEach, spare = 1500, 64 << 20
	return t.records()*bytesEach + spare
}

// owner returns the phone or room of the topic's record i, and the number of that record among its own. Phones and
// rooms each take turns, and are mixed evenly, so the records of each are spread over the whole topic.
func (t *wakeTopic) owner(i int) (name string, n int) {
	ofRoomsBefore := func(i int) int { return i * len(t.rooms) * roomRecords / t.records() }
	at, names := i-ofRoomsBefore(i), t.phones
	if ofRoomsBefore(i+1) > ofRoomsBefore(i) {
		at, names = ofRoomsBefore(i), t.rooms
	}
	return names[at%len(names)], at / len(names)
}

// writeWakeTopic fills a new topic. Unless it is short, half of its records are those of rooms.
func (b *bench) writeWakeTopic(ctx context.Context, layout wakeLayout) (*wakeTopic, error) {
	records := b.o.Records
	t := &wakeTopic{}
	if layout.isShort {
		records = records * 3 / 10
	} else {
		for room := range records / 2 / roomRecords {
			t.rooms = append(t.rooms, fmt.Sprint("room", room))
		}
		records -= len(t.rooms) * roomRecords
	}
	t.each = min(layout.each, records)
	count := wakePartitions
	if layout.each > 0 {
		count = records / t.each
	} else {
		t.each = records / count
	}
	for key := 0; len(t.phones) < count; key++ {
		name := keyName(key)
		if layout.each > 0 || int(bridge.PartitionFor([]byte(name), wakePartitions)) == len(t.phones) {
			t.phones = append(t.phones, name)
		}
	}
	b.topics++
	p, err := newProducer(b.brokers, b.o.Kafka, fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics), b.o.Size, 0)
	if err != nil {
		return nil, err
	}
	t.producer = p
	b.o.Progress("  writing %d records", t.records())
	_, err = createTopic(ctx, p.cl, p.topic, wakePartitions, true)
	if err == nil {
		// A room in several partitions has its last records by timestamp, so no two records have the same.
		first := time.Now().Add(-time.Duration(t.records()) * time.Millisecond)
		err = b.fill(ctx, p.topic, t.records(), func(bulk *producer, i int) {
			bulk.namesChannel = b.o.Centrifugo != ""
			key, n := t.owner(i)
			value := nightOrders.value(time.Now().UnixNano(), uint64(n), key)
			if layout.isSpread {
				key = fmt.Sprint(key, "/", n)
			}
			at := first.Add(time.Duration(i) * time.Millisecond)
			bulk.writeRecord(&kgo.Record{Key: []byte(key), Value: value, Timestamp: at})
			if (i+1)%wakeFlush == 0 {
				_ = bulk.flush(ctx) // The producer and the context keep their errors, and fill returns them.
			}
		}, kgo.ProducerBatchMaxBytes(wakeBatch), kgo.ManualFlushing(),
			kgo.RecordDeliveryTimeout(0), kgo.RecordRetries(10)) // The timeout would count from a record's timestamp.
	}
	if err != nil {
		dropTopic(p)
		return nil, err
	}
	unix.Sync() // Otherwise the kernel would write the topic to the disk during a measurement.
	return t, nil
}
