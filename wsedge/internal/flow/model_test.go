package flow

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

// This file runs a Window against generated clients. The model has the sender's calls in the order of package delivery,
// a link with a rate and an endless buffer, and a client whose library treats pings badly. Times are milliseconds.

const modelTick = 10

// A library says what a client does with pings.
type library struct {
	late       int64 // the longest delay of a pong
	lost       int   // percent of the pings
	mergeEvery int64 // it answers only the last ping of each such interval
	keepsPong  bool  // it sends a pong only when it reads the next data frame
	// From altersAt on, alter changes each payload. first is that of the first ping.
	altersAt int64
	alter    func(payload, first []byte) []byte
}

var alterations = []func(payload, first []byte) []byte{
	func(_, _ []byte) []byte { return nil },
	func(p, _ []byte) []byte { return p[:len(p)/2] },
	func(_, first []byte) []byte { return first },
	func(p, _ []byte) []byte { return bytes.Repeat([]byte("0"), len(p)) },
	func(p, _ []byte) []byte { return append(bytes.Clone(p[:len(p)-8]), "00000000"...) },
}

type modelFrame struct {
	at      int64 // when it arrives
	payload []byte
	isPing  bool
	written int64 // of a record; 0: another frame
}

type model struct {
	library
	rng        *rand.Rand
	rate       int64 // of the link, in bytes a millisecond
	roundTrip  int64
	recordSize int
	interval   int64 // between two records
	isList     bool  // the records have one key, and only the newest is sent

	now        int64
	window     Window
	waiting    []int64 // when each unsent record was written
	linkFreeAt int64
	down, up   []modelFrame
	firstPing  []byte
	unanswered []byte
	newest     int64 // when the last record that has arrived was written
	arrivedAt  int64 // when it arrived

	longestDelay int64 // by which the client's newest record was older than it could have been
	longestWait  int64 // without any record, although one had been written
}

func generateModel(seed uint64) *model {
	rng := rand.New(rand.NewPCG(seed, 95))
	pick := func(values ...int64) int64 { return values[rng.IntN(len(values))] }
	m := &model{rng: rng, roundTrip: pick(0, 20, 60, 200), isList: seed%2 == 0, now: 1<<32 - 30_000}
	m.recordSize, m.interval = int(pick(100, 1000, 4000, 30_000, 200_000)), pick(10, 50, 300, 7000)
	m.rate = max(100, 10*int64(m.recordSize)/min(m.interval, 300)) // The link is never the limit.
	m.library = library{late: pick(0, 0, 100, 900), lost: int(pick(0, 0, 10, 50)), mergeEvery: pick(0, 0, 0, 300, 1000, 3000), keepsPong: rng.IntN(3) == 0}
	if rng.IntN(4) == 0 {
		m.altersAt, m.alter = m.now+pick(0, 0, 5000, 20_000), alterations[rng.IntN(len(alterations))]
	}
	return m
}

func (m *model) String() string {
	return fmt.Sprintf("list %v, %d bytes every %d ms, round trip %d ms, %+v", m.isList, m.recordSize, m.interval, m.roundTrip, m.library)
}

func (m *model) send(size int, f modelFrame) {
	m.linkFreeAt = max(m.linkFreeAt, m.now) + int64(size)/m.rate
	f.at = m.linkFreeAt + m.roundTrip/2
	m.down = append(m.down, f)
}

func (m *model) ping() {
	m.send(0, modelFrame{isPing: true, payload: m.window.AppendPing(nil, m.now)})
}

// flush sends what the window allows.
func (m *model) flush() {
	w := &m.window
	for len(m.waiting) > 0 {
		if w.ShouldPing(m.now) {
			m.ping()
		}
		if w.Room(m.now) == 0 && w.ShouldRetry(m.now) {
			m.ping()
			m.send(0, modelFrame{})
		}
		sent := w.Sent
		switch {
		case w.Room(m.now) > 0:
		case m.isList && w.FloorRoom(m.now) > 0:
			sent = w.SentOnFloor
		case !m.isList && w.BypassRoom(m.now) > 0:
			sent = w.SentInBypass
		default:
			return
		}
		if m.isList {
			m.waiting = m.waiting[len(m.waiting)-1:]
		}
		m.send(m.recordSize, modelFrame{written: m.waiting[0]})
		m.waiting = m.waiting[1:]
		sent(m.recordSize, m.now)
		if w.MustPing() {
			m.ping()
		}
	}
}

func (m *model) pong() {
	if m.unanswered == nil {
		return
	}
	f := modelFrame{payload: m.unanswered, at: m.now + m.roundTrip/2 + m.rng.Int64N(m.late+1)}
	if m.alter != nil && m.now >= m.altersAt {
		f.payload = m.alter(f.payload, m.firstPing)
	}
	m.up, m.unanswered = append(m.up, f), nil
}

// read is the client.
func (m *model) read() {
	for ; len(m.down) > 0 && m.down[0].at <= m.now; m.down = m.down[1:] {
		f := m.down[0]
		if f.written != 0 {
			m.newest, m.arrivedAt = f.written, m.now
		}
		if f.isPing && m.firstPing == nil {
			m.firstPing = f.payload
		}
		if f.isPing && m.rng.IntN(100) >= m.lost {
			m.unanswered = f.payload
		}
		if m.mergeEvery == 0 && f.isPing != m.keepsPong {
			m.pong()
		}
	}
	if m.mergeEvery > 0 && m.now/modelTick%(m.mergeEvery/modelTick) == 0 {
		m.pong()
	}
}

func (m *model) run(duration int64) {
	began := m.now
	m.newest, m.arrivedAt = began, began
	m.window.Start(m.now)
	m.ping()
	for m.now += modelTick; m.now < began+duration; m.now += modelTick {
		if (m.now-began)%m.interval == 0 {
			m.waiting = append(m.waiting, m.now)
		}
		for ; len(m.up) > 0 && m.up[0].at <= m.now; m.up = m.up[1:] {
			m.window.Pong(m.up[0].payload, m.now)
		}
		m.flush()
		m.read()
		m.longestDelay = max(m.longestDelay, m.now-m.newest-m.interval)
		m.longestWait = max(m.longestWait, m.now-max(m.arrivedAt, m.newest+m.interval))
	}
}

// isOrdinary reports whether the client's pongs are like those of real libraries: most arrive, and soon after they are due.
func (m *model) isOrdinary() bool {
	return m.late <= 100 && m.lost <= 10 && m.mergeEvery <= 1000 && m.alter == nil
}

func TestNoClientThatReadsGoesWithoutRecords(t *testing.T) {
	for seed := range uint64(1000) {
		m := generateModel(seed)
		m.run(90_000)
		limit := int64(maxWait + 1000)
		if m.alter == nil {
			limit = 7000
		}
		if m.longestWait > limit {
			t.Errorf("seed %d: no record came for %d ms (%v)", seed, m.longestWait, m)
		}
		if m.isOrdinary() && m.longestDelay > 2500+3*m.mergeEvery {
			t.Errorf("seed %d: a record was %d ms late (%v)", seed, m.longestDelay, m)
		}
	}
}
