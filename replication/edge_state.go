package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/replication/internal/rows"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// An edge node gets indexes and rows from the voter that it follows. That voter may have a sound log
// and still be unable to give them: it cannot fetch from Kafka, its disk is full, or its settings
// differ. Then the edge node asks the other voters, and moves to one that has them.
//
// Rejected: to leave a voter after some time without asking the others. While all voters build their
// indexes, or none has room for a copy, edge nodes would go round and round.
const (
	// indexFallbackDelay is how long the followed voter may hold back an index before the others are asked,
	// and the pause before they are asked again.
	indexFallbackDelay = 3 * time.Second
	// searchTimeout is how long each of them may take to answer.
	searchTimeout = 2 * time.Second
	// rowsSearchEvery is the least time between two searches for a voter with rows. It also limits
	// the moves if each voter lacks another topic.
	rowsSearchEvery = time.Minute
)

// errIndexElsewhere ends the request to the followed voter.
var errIndexElsewhere = errors.New("another voter has the index")

// Index implements port.StatePeers.
func (e *Edge) Index(ctx context.Context, topic string, settings uint64, emit func([]byte) error) error {
	request := &peerpb.IndexRequest{Topic: topic, Settings: settings}
	source := e.Source()
	asking, giveUp := context.WithCancel(ctx)
	defer giveUp()
	searching, endSearch := context.WithCancel(ctx)
	defer endSearch()

	var other bridge.NodeID // the search owns it until it has ended
	var search sync.WaitGroup
	search.Go(func() {
		for mono.Sleep(searching, indexFallbackDelay) == nil {
			if other = e.voterWithIndex(searching, source, request); other != "" {
				giveUp()
				return
			}
		}
	})
	err := e.indexFrom(asking, source, request, func(chunk []byte) error {
		if len(chunk) > 0 { // an empty one only says that the voter is at work
			endSearch()
			search.Wait()
			if other != "" {
				return errIndexElsewhere
			}
		}
		return emit(chunk)
	})
	hasBegun := searching.Err() != nil
	endSearch()
	search.Wait()
	if other == "" && !hasBegun && errors.Is(err, bridge.ErrNoCopy) {
		other = e.voterWithIndex(ctx, source, request)
	}
	if other == "" {
		return err
	}
	e.MoveTo(other)
	return e.indexFrom(ctx, other, request, emit)
}

func (e *Edge) indexFrom(ctx context.Context, voter bridge.NodeID, request *peerpb.IndexRequest, emit func([]byte) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := e.peers.conn(voter)
	if c == nil {
		return errors.New("this node follows no voter now")
	}
	chunks, err := peerpb.NewCurrentStateClient(c).Index(ctx, request)
	for err == nil {
		var chunk *peerpb.IndexChunk
		if chunk, err = chunks.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			err = emit(chunk.Data)
		}
	}
	return fromStateStatus(err)
}

// voterWithIndex returns another voter that begins to send an index at once, or nothing.
func (e *Edge) voterWithIndex(ctx context.Context, except bridge.NodeID, request *peerpb.IndexRequest) bridge.NodeID {
	return e.findVoter(ctx, except, func(ctx context.Context, id bridge.NodeID) (begins bool) {
		_ = e.indexFrom(ctx, id, request, func(chunk []byte) error {
			begins = len(chunk) > 0
			return bridge.ErrStop
		})
		return begins
	})
}

// findVoter returns another living voter that passes a test, or nothing. The order is random, so that the
// edge nodes of one voter spread over the others.
func (e *Edge) findVoter(ctx context.Context, except bridge.NodeID, test func(context.Context, bridge.NodeID) bool) bridge.NodeID {
	voters := e.MemberIDs()
	for _, i := range rand.Perm(len(voters)) {
		id := voters[i]
		if id == except || !e.alive(id) || ctx.Err() != nil {
			continue
		}
		soon, cancel := context.WithTimeout(ctx, searchTimeout)
		passes := test(soon, id)
		cancel()
		if passes {
			return id
		}
	}
	return ""
}

// Rows implements port.StatePeers.
func (e *Edge) Rows(ctx context.Context, topic string, wants []bridge.RowsWanted, bytes int) (found []bridge.RowsFound, err error) {
	ask := func(client *rows.Client, followed context.Context, id bridge.NodeID) (err error) {
		dial := func(ctx context.Context) (net.Conn, error) { return e.dialRows(ctx, id) }
		found, err = client.Rows(ctx, rows.Voter{Followed: followed, Dial: dial}, topic, wants, bytes)
		return err
	}
	err = e.Ask(ctx, func(followed context.Context, id bridge.NodeID) error {
		return ask(e.rows, followed, id)
	})
	if !errors.Is(err, bridge.ErrNoCopy) || !e.beginRowsSearch() {
		return found, err
	}
	other := e.findVoter(ctx, e.Source(), func(ctx context.Context, id bridge.NodeID) bool {
		// The client is for this call alone, and its connection ends with ctx.
		return ask(rows.NewClient(), ctx, id) == nil
	})
	if other == "" {
		return nil, err
	}
	e.MoveTo(other)
	return found, nil
}

// beginRowsSearch reports whether the caller may search for a voter with rows now.
func (e *Edge) beginRowsSearch() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.rowsSearched) < rowsSearchEvery {
		return false
	}
	e.rowsSearched = time.Now()
	return true
}

func (e *Edge) dialRows(ctx context.Context, id bridge.NodeID) (net.Conn, error) {
	e.mu.Lock()
	v := e.voters[id]
	e.mu.Unlock()
	if v == nil {
		return nil, fmt.Errorf("%s is no voter any more", id)
	}
	soon, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	c, err := e.peers.dialer.dial(soon, id, v.route.addr(), preface{kind: kindRows, to: id})
	if err != nil && ctx.Err() == nil {
		e.rarely.Warn().Err(err).Str("voter", string(id)).Msg("cannot connect to the voter for lists: they are read from Kafka, which is slow")
	}
	return c, err
}
