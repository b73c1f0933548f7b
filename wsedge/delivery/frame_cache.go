package delivery

import (
	"sync"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// frameCache caches frames that were made from cached frames of records: converted for clients that
// cannot read those, or compressed. Its size is limited in bytes. Any goroutine may use it.
type frameCache struct {
	budget int // bytes for each part
	parts  [frameCacheParts]frameCachePart
}

const (
	// frameCacheBytes is how many bytes of frames are cached.
	frameCacheBytes = 16 << 20
	// frameCacheParts is the number of parts, each with its own lock.
	frameCacheParts = 16
	// frameOverhead is what a cached frame costs in addition to its bytes.
	frameOverhead = 300
)

type frameCachePart struct {
	mu    sync.Mutex
	kept  map[frameKey]*madeFrame // includes those that are being made
	made  []*madeFrame            // the oldest first
	bytes int                     // of these
}

// A frameKey identifies a record by its log and index, which are never used again. A position is
// not enough: after a reset it may have another frame.
type frameKey struct {
	converter   protocol.Converter
	log         *cache.Log
	at          cache.Index
	compression compression
}

// compression says whether a frame is compressed, see flusher.compress.
type compression uint8

const (
	uncompressed    compression = iota
	compressedAlone             // refers to no earlier text
	compressedAfter             // the first of maxBases
)

type madeFrame struct {
	key   frameKey
	once  sync.Once
	frame []byte // nil: use the original frame

	// For compressed frames: the hash of the text, and of the text that it refers to.
	hash, base uint64
}

func newFrameCache(budget int) *frameCache {
	d := &frameCache{budget: budget / frameCacheParts}
	for i := range d.parts {
		d.parts[i].kept = make(map[frameKey]*madeFrame)
	}
	return d
}

func (d *frameCache) part(key frameKey) *frameCachePart {
	return &d.parts[uint64(key.at)%frameCacheParts]
}

// entry returns the entry of a key. If there is none it makes one, or returns nil if it may not.
// The caller makes its frame with once, and then calls add.
func (d *frameCache) entry(key frameKey, mayMake bool) *madeFrame {
	p := d.part(key)
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.kept[key]
	if f == nil && mayMake {
		f = &madeFrame{key: key}
		p.kept[key] = f
	}
	return f
}

// frame returns the frame of a record as the key's converter makes it, which may be the original.
// The first caller makes it, and others that need it at the same time wait.
func (d *frameCache) frame(key frameKey, pos bridge.Position, cached []byte) *madeFrame {
	f := d.entry(key, true)
	f.once.Do(func() {
		f.frame = key.converter.Convert(bridge.TopicPartition{Topic: key.log.Topic(), Partition: key.log.Partition()}, pos, cached)
		d.add(f)
	})
	return f
}

// add caches a frame, and drops the oldest ones while all are larger than the budget.
func (d *frameCache) add(f *madeFrame) {
	p := d.part(f.key)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.made = append(p.made, f)
	p.bytes += f.size()
	for p.bytes > d.budget && len(p.made) > 0 {
		oldest := p.made[0]
		p.made[0], p.made = nil, p.made[1:]
		delete(p.kept, oldest.key)
		p.bytes -= oldest.size()
	}
}

func (f *madeFrame) size() int { return frameOverhead + len(f.frame) }

// recentFrames has the short frames that a worker has used last, by the record's index. There is
// room for the records of a flush. Subscribers that read the end of the same log need the same
// frames, one subscriber after the other.
type recentFrames struct {
	frames *[512]*madeFrame // nil: none
	used   []uint16
}

// maxRecent is the size of the longest frame that is kept there. The frames stay in memory while
// the worker is busy.
const maxRecent = 4 << 10

func (l *recentFrames) get(key frameKey) *madeFrame {
	if l.frames == nil {
		return nil
	}
	if f := l.frames[uint64(key.at)%uint64(len(l.frames))]; f != nil && f.key == key {
		return f
	}
	return nil
}

func (l *recentFrames) put(f *madeFrame) {
	if len(f.frame) > maxRecent {
		return
	}
	if l.frames == nil {
		l.frames = new([512]*madeFrame)
	}
	i := uint64(f.key.at) % uint64(len(l.frames))
	if l.frames[i] == nil {
		l.used = append(l.used, uint16(i))
	}
	l.frames[i] = f
}

func (l *recentFrames) clear() {
	for _, i := range l.used {
		l.frames[i] = nil
	}
	l.used = l.used[:0]
}

// converted returns the frame of a record as the key's converter makes it.
func (f *flusher) converted(key frameKey, pos bridge.Position, cached []byte) []byte {
	m := f.recentConverted.get(key)
	if m == nil {
		m = f.sh.svc.frames.frame(key, pos, cached)
		f.recentConverted.put(m)
	}
	if m.frame == nil {
		return cached
	}
	return m.frame
}

// clearRecent clears the recent frames when no subscriber waits for a flush.
func (f *flusher) clearRecent() {
	f.recentConverted.clear()
	f.recentCompressed.clear()
	f.evaluator.clear()
}
