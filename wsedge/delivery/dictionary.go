package delivery

import (
	"hash/maphash"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file compresses records, and is the only one that decides what they may refer to.
//
// A client's decompressor keeps the texts of earlier compressed messages as its dictionary (context
// takeover; RFC 7692 calls it the LZ77 sliding window). Most records look like the one before them, so a record that
// refers to that one needs few bytes.
//
// No connection needs a compressor for this: all clients whose last compressed message
// was A get the same frame for B.
//
// Deflate has no checksum. If the dictionary held another text than the node thinks, the client would
// get a wrong record without an error. Hence these rules:
//
//  1. A dictionary is known by the hash of its last text, not by the record's name. The same record may
//     have another text after a reset or an eviction, or if its frame is converted again.
//  2. A record refers to that text only, and only if the node finds it again with the same hash.
//     Otherwise it is compressed alone, which is right for every dictionary.
//  3. The dictionary changes when a compressed frame was sent or begun, in commit, like the cursor.
//     Messages that are not compressed do not change it.
type dictionary struct {
	contextTakeover bool // Set once: the client keeps its texts between messages
	last            text // Guarded by Subscriber.mu
}

// A text is the text of a record's frame, and where to find it again.
type text struct {
	hash      uint64 // 0: there is no text
	converter protocol.Converter
	log       *cache.Log
	at        cache.Index
	replayed  []byte // of a record from Kafka: the text itself, until the flush ends
}

const (
	// maxBases is how many texts one record may be compressed after. Conflated clients differ in
	// what they got before, so there could be as many as clients.
	maxBases = 8
	// minAlone is the length of the shortest frame that is compressed for a client that keeps no
	// texts.
	minAlone = 256
	// maxLonger is how much longer compression may make a frame that refers to no earlier text.
	// Short records get shorter only if they refer to one, so the client needs a first compressed
	// frame.
	maxLonger = 8
	// maxCompressed is how many bytes a flush may compress before the next subscriber is flushed.
	// That takes about a millisecond.
	maxCompressed = 128 << 10
)

var hashSeed = maphash.MakeSeed()

func hashOf(text []byte) uint64 { return max(1, maphash.Bytes(hashSeed, text)) }

// Deflate makes the node compress the client's records. keeps means that the client keeps the texts
// of earlier messages. Call it before the first subscription.
func (s *Subscriber) Deflate(keeps bool) { s.dictionary = &dictionary{contextTakeover: keeps} }

// Deflates reports whether the client takes compressed messages.
func (s *Subscriber) Deflates() bool { return s.dictionary != nil }

// deflates reports whether records of the subscription may be compressed.
func (sub *Subscription) deflates() bool { return sub.s.dictionary != nil && !sub.th.plain }

// isCompressible reports whether a piece is one whole frame, and long enough to gain by compression.
func (f *flusher) isCompressible(p *piece) bool {
	isWholeFrame := len(p.buf) > 0 && p.head == nil && p.tail == nil
	return isWholeFrame && (f.dictionary.contextTakeover || len(p.buf) >= minAlone)
}

// compress compresses the record of a piece that is about to be added, if that makes it shorter.
func (f *flusher) compress(p *piece, at cache.Index) {
	if !f.isCompressible(p) {
		return
	}
	key := frameKey{converter: p.c.sub.converter, log: p.c.log, at: at}
	m, last := (*madeFrame)(nil), f.dictionary.last
	if f.dictionary.contextTakeover && (last.log != nil || last.replayed != nil) {
		// A record has maxBases slots for the texts that it may refer to, and the first text in a
		// slot stays. A client with another text in that slot gets the record compressed alone.
		key.compression = compressedAfter + compression(last.hash%maxBases)
		if m = f.compressed(key, p.buf, last); m != nil && m.base != last.hash {
			m = nil
		}
	}
	if m == nil {
		key.compression = compressedAlone
		m = f.compressed(key, p.buf, text{})
	}
	if m == nil || m.frame == nil || !f.dictionary.contextTakeover && len(m.frame) >= len(p.buf) {
		return
	}
	f.lastPlain = p.buf
	p.buf, p.text = m.frame, m
	f.dictionary.last = m.text()
}

// compressed returns the record of a key compressed after a text, or alone if that has no hash. The
// result may have been made after another text, see compress. It is nil if there is none yet and
// the worker has no time to make one.
func (f *flusher) compressed(key frameKey, frame []byte, after text) *madeFrame {
	if m := f.recentCompressed.get(key); m != nil {
		return m
	}
	m := f.sh.svc.frames.entry(key, f.effort.allowed())
	if m == nil {
		return nil
	}
	m.once.Do(func() {
		var base []byte
		if after.hash != 0 {
			if base = f.find(after); base == nil {
				f.sh.svc.frames.add(m)
				return
			}
			m.base = after.hash
		}
		made := f.sh.svc.Deflated.Make(frame, base)
		if most := len(frame); len(made) < most || base == nil && len(made) <= most+maxLonger {
			m.frame, m.hash = made, hashOf(wsframe.Payload(frame))
		}
		f.sh.svc.frames.add(m)
		f.effort.spent(mono.Now(), len(frame)+len(base))
	})
	f.recentCompressed.put(m)
	return m
}

// compressReplayed compresses a record that a replay has read for this client alone. It may refer
// to the one before it if that is sent in the same flush: nobody keeps the texts of replays for
// longer.
func (f *flusher) compressReplayed(p *piece) {
	keeps := f.dictionary.contextTakeover
	if !f.isCompressible(p) || !f.effort.allowed() {
		return
	}
	text, base, most := wsframe.Payload(p.buf), f.dictionary.last.replayed, len(p.buf)
	made := f.sh.svc.Deflated.Make(p.buf, base)
	f.effort.spent(mono.Now(), len(p.buf)+len(base))
	if keeps && base == nil {
		most += maxLonger
	}
	if len(made) > most {
		return
	}
	p.buf, p.text = made, &madeFrame{hash: hashOf(text)}
	if keeps {
		f.dictionary.last = p.text.text()
		f.dictionary.last.replayed = text
	}
}

// text returns the text in the dictionary of a client that got the frame last.
func (m *madeFrame) text() text {
	return text{hash: m.hash, converter: m.key.converter, log: m.key.log, at: m.key.at}
}

// find returns a text, or nil if the cache no longer has it.
func (f *flusher) find(t text) []byte {
	if t.replayed != nil {
		return t.replayed
	}
	if len(f.lastPlain) > 0 && hashOf(wsframe.Payload(f.lastPlain)) == t.hash {
		return wsframe.Payload(f.lastPlain)
	}
	it, ok := t.log.Record(t.at)
	if !ok {
		return nil
	}
	frame := it.Frame
	if t.converter != nil && !t.converter.Fits(frame) {
		frame = f.converted(frameKey{converter: t.converter, log: t.log, at: t.at}, it.Pos, frame)
	}
	if len(frame) == 0 || hashOf(wsframe.Payload(frame)) != t.hash {
		return nil
	}
	return wsframe.Payload(frame)
}

// An effort limits how much a worker compresses. Most records go to many clients, and need far
// less. But if each has a record of its own, compression could take more time than sending.
type effort struct {
	rate        limiter.Rate
	pausedUntil int64 // no new frames are compressed until this time; 0: not paused
	flushCost   int   // bytes in this flush
}

const (
	// effortRate is how many bytes a worker compresses in a second. That takes up to a fifth of a
	// processor.
	effortRate = 32 << 20
	// effortEach is what a compression costs in addition to its bytes.
	effortEach = 512
)

func (e *effort) allowed() bool {
	if e.pausedUntil != 0 && mono.Now() >= e.pausedUntil {
		e.pausedUntil = 0
	}
	return e.pausedUntil == 0
}

// spent counts a compression.
func (e *effort) spent(now int64, bytes int) {
	bytes += effortEach
	if wait := e.rate.Charge(now, bytes, effortRate); wait > 0 {
		e.pausedUntil = now + int64(wait)
	}
	e.flushCost += bytes
}
