package delivery

import (
	"net"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// visited reports when its subscriber is flushed.
type visited struct {
	stranger
	due func()
}

func (v visited) Due() { v.due() }

// Encoding frames is slow, above all for a topic with a schema. A subscriber that needs many such frames
// must end its flush after each read, so that other subscribers do not wait for seconds.
func TestOthersAreFlushedWhileFramesAreEncoded(t *testing.T) {
	r := newRoom(t)
	reader := r.client()
	r.client() // of the other shard
	const most, segments = 10, 8
	made, before := 0, 0 // owned by the shard
	flushed := make(chan int, 1)
	ours, theirs := net.Pipe()
	defer theirs.Close()
	other := new(Subscriber)
	other.Init(r.svc, visited{due: func() {
		if made > 0 && before == 0 {
			before = made
			flushed <- made
		}
	}}, ours, native.Protocol{})
	defer other.HangUp(func() {})
	if other.shard != reader.shard {
		t.Fatal("the two subscribers have different shards")
	}
	other.Lock()
	other.AskAt(1) // in each flush
	other.Unlock()
	for range most * segments {
		r.head.Seqno++
		r.log.Append(cache.Batch{
			Records: []cache.Record{{Key: []byte("k"), Pos: r.head}},
			Keep:    func(dst []byte, _ int) []byte { return append(dst, '1') },
			Frame: func(dst, kept []byte, at cache.Record, prev bridge.Position, hasPrev bool) []byte {
				if made++; made == 1 {
					other.Enqueue()
				}
				return r.svc.Encoder.AppendMsg(dst, bridge.TopicPartition{Topic: "t"}, bridge.Record{Key: at.Key, Value: kept}, at.Pos, prev, hasPrev)
			},
			MaxUnframed: most,
		})
	}
	op := protocol.Op{Kind: protocol.OpSub, Text: "/t/k", Resumed: true, Resume: protocol.Vector{{Position: bridge.Position{Epoch: 1}}}}
	var err error
	if op.Subject, err = protocol.ParseSubject(op.Text); err != nil {
		t.Fatal(err)
	}
	from, oe := r.svc.Locate(t.Context(), &op)
	if oe != nil {
		t.Fatal(oe)
	}
	if _, oe = reader.Subscribe(&op, from); oe != nil {
		t.Fatal(oe)
	}
	if n := <-flushed; n != most {
		t.Errorf("the other subscriber was flushed after %d frames, want %d", n, most)
	}
}

// Lagging subscribers read the same records one flush at a time, and share their parsed fields. So a flush must
// not evaluate more records than the evaluator caches, or each subscriber would parse them again.
func TestAFlushEvaluatesNoMoreThanTheEvaluatorCaches(t *testing.T) {
	r := newRoom(t)
	for range 10 * cachedRecords {
		r.put("k")
	}
	wish, err := filter.Parse("state=open")
	if err != nil {
		t.Fatal(err)
	}
	s := r.client()
	op := protocol.Op{Kind: protocol.OpSub, Text: "/t/*", Subject: protocol.Subject{Topic: "t", Kind: protocol.TopicPattern}, Filter: wish}
	from, oe := r.svc.Locate(t.Context(), &op)
	if oe != nil {
		t.Fatal(oe)
	}
	sub, oe := s.Subscribe(&op, from)
	if oe != nil {
		t.Fatal(oe)
	}
	s.Lock()
	defer s.Unlock()
	var f flusher
	f.init(s.shard)
	f.most = maxFlushBytes
	all := r.log.ReadAll(0, maxFlushBytes)
	next := f.chunkFrames((*sub.cursors.Load())[0], all)
	if all.Count() < 2*cachedRecords || next < cachedRecords/2 || next > cachedRecords {
		t.Errorf("of %d records a flush evaluated %d", all.Count(), next)
	}
}

// A compressed record refers to the one before it. The cache has no frame of an old record, so the flush keeps it.
func TestOldRecordsAreCompressedAfterEachOther(t *testing.T) {
	r := newRoom(t)
	const records = 20
	made := 0
	for range records {
		r.head.Seqno++
		r.log.Append(cache.Batch{
			Records: []cache.Record{{Key: []byte("k"), Pos: r.head}},
			Keep:    func(dst []byte, _ int) []byte { return append(dst, '1') },
			Frame: func(dst, kept []byte, at cache.Record, prev bridge.Position, hasPrev bool) []byte {
				made++
				return r.svc.Encoder.AppendMsg(dst, bridge.TopicPartition{Topic: "t"}, bridge.Record{Key: at.Key, Value: kept}, at.Pos, prev, hasPrev)
			},
		})
	}
	s := r.client()
	s.Deflate(true)
	sub := r.subscribe(s, "k", 0)
	s.Lock()
	defer s.Unlock()
	var f flusher
	f.init(s.shard)
	f.most, f.dictionary = maxFlushBytes, *s.dictionary
	f.readLog((*sub.cursors.Load())[0], 0, records)
	if len(f.pieces) != records || f.pieces[records-1].text.base == 0 || made != records {
		t.Errorf("%d frames were made for %d pieces", made, len(f.pieces))
	}
}
