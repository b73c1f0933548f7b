package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/doubt"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/outdated"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// An indexer decides which topics have state, and runs their tables. A topic has state if Kafka compacts
// it or Config.State selects it, and if its keys fit into memory.
type indexer struct {
	// upgraded: the node last ran a release without files. Its settings are taken to be the same, or every
	// client would get its whole state again.
	upgraded bool

	b    *Replica
	dir  *rowfile.Dir // nil: the node has no disk
	wake chan struct{}
	// reads has a slot for each fetch of the tables that runs, and scans one for each pass over a file.
	// Most of Kafka's capacity stays free for clients' replays.
	reads, scans chan struct{}
	// dryReads has one for each fetch after one that brought nothing, as where a log's last record is gone.
	dryReads    chan struct{}
	served      atomic.Int64  // States
	rounds      atomic.Uint64 // that have begun
	recentBytes atomic.Int64
	outdated    *outdated.Queue
	board       doubt.Board
	freeing     sync.Mutex   // held by makeRoom
	warned      atomic.Int64 // see due

	// Owned by run.
	failing time.Time // since when Kafka, or the leader in its place, does not answer; zero: it does

	mu      sync.Mutex
	topics  map[string]*stateTopic   // decided topics that clients can read
	tables  map[string]*table        // by their topics in Kafka
	stopped map[string]chan struct{} // table.done of the last one that was stopped
	changed chan struct{}            // closed and replaced when a topic was decided or a table got ready
}

// A policy is what Kafka has said of how it cleans a topic up. It is saved with the settings.
type policy uint64

const (
	notTold policy = iota
	compacts
	deletes

	policySetting = "/policy" // no index has this name
)

// A stateTopic is what the indexer has decided about a topic.
type stateTopic struct {
	id     port.TopicID
	asked  time.Time // when it was decided; zero: Kafka has not answered
	policy policy
	none   string        // why it has no state; empty: it has
	large  int64         // the indexes of its table took this many bytes and did not fit
	keeps  time.Duration // see table.keeps
}

const (
	// policyCheck is how often Kafka is asked again whether a topic is compacted, and unknownCheck
	// how often if it did not say.
	policyCheck  = 5 * time.Minute
	unknownCheck = time.Minute
	// If Kafka does not answer, it is asked every policyRetry. After policyPatience the node no longer
	// waits for that to get ready, and asks every watchEvery.
	policyRetry    = 250 * time.Millisecond
	policyPatience = 10 * time.Second
)

// The reasons why a topic has no state.
const (
	stateOff       = "TIDEWIRE_STATE is off"
	notCompacted   = "Kafka does not compact it, and TIDEWIRE_STATE does not name it"
	policyUnknown  = "Kafka does not say whether it compacts it: name it in TIDEWIRE_STATE, or allow this client DescribeConfigs"
	stateTooLarge  = "its keys do not fit into the nodes' memory: raise TIDEWIRE_CACHE_BYTES"
	stateOfSubject = "its subjects are made from records: write " + mapping.StateMark + " after its name in TIDEWIRE_SUBJECTS"
	// noAnswer is not final, so clients are told to try again.
	noAnswer = "Kafka has not answered whether it compacts it"
)

func newIndexer(b *Replica) *indexer {
	ix := &indexer{
		b: b, wake: make(chan struct{}, 1),
		reads: make(chan struct{}, max(2, runtime.GOMAXPROCS(0)/4)), dryReads: make(chan struct{}, 4), scans: make(chan struct{}, runtime.GOMAXPROCS(0)),
		outdated: outdated.NewQueue(),
		topics:   make(map[string]*stateTopic), tables: make(map[string]*table), stopped: make(map[string]chan struct{}), changed: make(chan struct{}),
	}
	if b.cfg.StateDir != "" {
		ix.dir = rowfile.NewDir(b.cfg.StateDir, b.cfg.StateDiskBytes)
		ix.upgraded = b.cfg.Restarted && !ix.dir.WasUsed()
	}
	return ix
}

// check makes run look at the topics and partitions again.
func (ix *indexer) check() {
	select {
	case ix.wake <- struct{}{}:
	default:
	}
}

// signal wakes callers that wait for an index. The caller holds mu.
func (ix *indexer) signal() {
	close(ix.changed)
	ix.changed = make(chan struct{})
}

func (ix *indexer) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { ix.outdated.Run(ctx) })
	wg.Go(func() {
		for mono.Sleep(ctx, watchEvery) == nil {
			ix.makeRoom()
			ix.compareSettings(ctx)
		}
	})
	for ctx.Err() == nil {
		pause := policyPatience
		if ix.decide(ctx); !ix.failing.IsZero() {
			if pause = watchEvery; time.Since(ix.failing) < policyPatience {
				pause = policyRetry
			}
		}
		ix.reconcile(ctx, &wg)
		timer := time.NewTimer(pause)
		select {
		case <-ix.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// decide decides which topics have state. It asks Kafka about new topics, and about the others
// every policyCheck.
func (ix *indexer) decide(ctx context.Context) {
	var ask []string
	ix.b.mu.RLock()
	ix.mu.Lock()
	ids := make(map[string]port.TopicID)
	for name, t := range ix.topics {
		if m, _ := ix.b.knownMeta(name); !m.Exposed || t.none != "" && t.id != m.ID { // a new topic inherits no refusal
			delete(ix.topics, name)
			ix.signal()
		} else {
			t.id = m.ID
		}
	}
	for _, name := range ix.b.stateful() {
		t := ix.topics[name]
		if t == nil || time.Since(t.asked) >= policyCheck || t.none == policyUnknown && time.Since(t.asked) >= unknownCheck {
			m, _ := ix.b.knownMeta(name)
			ask, ids[name] = append(ask, name), m.ID
		}
	}
	ix.mu.Unlock()
	ix.b.mu.RUnlock()
	if len(ask) == 0 {
		return
	}
	slices.Sort(ask)
	cleanups, err := ix.cleanups(ctx, ask)
	hadState, unheard := ix.hadState(ctx, ask, cleanups)
	err = cmp.Or(err, unheard)
	waited := !ix.failing.IsZero() && time.Since(ix.failing) >= policyPatience
	if err == nil {
		ix.failing = time.Time{}
	} else if ix.failing.IsZero() {
		ix.failing = time.Now()
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	defer ix.signal()
	for _, name := range ask {
		cleanup, told := cleanups[ix.b.InKafka(port.TopicPartition{Topic: name}).Topic]
		next, last := ix.judge(name, cleanup, told), ix.topics[name]
		if next.id = ids[name]; err == nil || told {
			next.asked = time.Now()
		}
		// A state does not go because Kafka is silent, or has lost a permission for a moment.
		switch {
		case told:
		case last != nil && (err != nil || last.none == ""):
			if err == nil {
				last.asked = next.asked
			}
			continue
		case next.none != policyUnknown:
		case hadState[name]:
			next.none = ""
		case err == nil:
		case waited:
			ix.b.log.Warn().Err(err).Str("topic", name).Msg("Kafka does not say whether it compacts the topic: clients that want its state must try again")
			next.none = noAnswer
		default:
			continue
		}
		if last != nil {
			if next.large = last.large; next.none == "" && last.none == stateTooLarge && ix.roomFor(name) < last.large+last.large/8 {
				next.none = stateTooLarge
			}
		}
		ix.topics[name] = &next
	}
}

// judge decides about a topic. told: Kafka has said how it cleans it up.
func (ix *indexer) judge(name string, cleanup port.Cleanup, told bool) (t stateTopic) {
	cfg := ix.b.cfg
	if told && cleanup.Compacted {
		t.policy = compacts
	} else if told {
		t.policy = deletes
	}
	if cleanup.Compacted && cleanup.KeepsDeletions > 0 {
		t.keeps = cleanup.KeepsDeletions
	} else if cleanup.Compacted || !told {
		t.keeps = defaultKeeps
	}
	switch {
	case cfg.NoState:
		t.none = stateOff
	case cleanup.Compacted && told, ix.b.Mapping(name) != nil, cfg.State != nil && cfg.State(name):
	case told, cfg.Policies == nil:
		t.none = notCompacted
	default:
		t.none = policyUnknown
	}
	return t
}

// cleanups asks Kafka how it cleans up topics, or the sources of mappings.
func (ix *indexer) cleanups(ctx context.Context, names []string) (map[string]port.Cleanup, error) {
	if ix.b.cfg.NoState || ix.b.cfg.Policies == nil {
		return nil, nil
	}
	var topics []string
	for _, name := range names {
		topics = append(topics, ix.b.InKafka(port.TopicPartition{Topic: name}).Topic)
	}
	slices.Sort(topics)
	ctx, cancel := context.WithTimeout(ctx, policyPatience/2)
	defer cancel()
	if kafka, ok := ix.b.cfg.Policies.(port.TopicCleanups); ok {
		return kafka.Cleanups(ctx, slices.Compact(topics))
	}
	compacted, err := ix.b.cfg.Policies.Compacted(ctx, slices.Compact(topics))
	all := make(map[string]port.Cleanup)
	for topic, is := range compacted {
		all[topic] = port.Cleanup{Compacted: is}
	}
	return all, err
}

// stateful returns the topics that may have state: those that clients can read, but of mappings
// only those with state. The caller holds mu.
func (b *Replica) stateful() (names []string) {
	for name, m := range b.topics {
		if m.Exposed {
			names = append(names, name)
		}
	}
	for _, m := range b.cfg.Mappings {
		if m.HasState() && b.topics[m.Source].Exposed {
			names = append(names, m.Name)
		}
	}
	return names
}

// A wantedTable is what the decisions say about a topic in Kafka.
type wantedTable struct {
	mappings []*mapping.Mapping
	keeps    time.Duration
	policy   policy // notTold: keeps is only the default
}

// wanted returns the tables that there should be, and the topics in Kafka that may need one. It returns
// nil before Kafka has listed its topics. The caller holds Replica.mu and mu.
func (ix *indexer) wanted() (tables map[string]*wantedTable, possible map[string]bool) {
	select {
	case <-ix.b.known:
	default:
		return nil, nil
	}
	tables, possible = make(map[string]*wantedTable), make(map[string]bool)
	for _, name := range ix.b.stateful() {
		t, topic := ix.topics[name], ix.b.InKafka(port.TopicPartition{Topic: name}).Topic
		if t == nil || t.none == "" || t.none == noAnswer {
			possible[topic] = true
		}
		if t == nil || t.none != "" {
			continue
		}
		if tables[topic] == nil {
			tables[topic] = &wantedTable{keeps: t.keeps, policy: t.policy}
		}
		if m := ix.b.Mapping(name); m != nil {
			tables[topic].mappings = append(tables[topic].mappings, m)
		}
	}
	return tables, possible
}

// reconcile starts and stops tables as the decisions say, and frees what waits for one in vain.
func (ix *indexer) reconcile(ctx context.Context, wg *sync.WaitGroup) {
	ix.b.mu.RLock()
	ix.mu.Lock()
	wanted, possible := ix.wanted()
	for topic, t := range ix.tables {
		same := func(x *index, m *mapping.Mapping) bool { return x.mapping == m }
		if w := wanted[topic]; w == nil || !slices.EqualFunc(t.indexes[1:], w.mappings, same) {
			ix.stop(t)
		}
	}
	for topic, w := range wanted {
		if ix.tables[topic] == nil {
			ix.start(ctx, wg, newTable(ix.b, topic, w))
		} else if w.policy != notTold {
			ix.tables[topic].keeps.Store(int64(w.keeps))
			ix.tables[topic].policy.Store(uint64(w.policy))
		}
	}
	for _, p := range ix.b.parts {
		t := ix.topics[p.TP.Topic]
		p.mu.Lock()
		if p.mappedWithState && p.filling && t != nil && t.none != "" { // its readers wait for no index
			p.openLog()
		}
		if possible != nil && !possible[p.TP.Topic] {
			p.recent.Keep(false)
		}
		p.mu.Unlock()
	}
	ix.mu.Unlock()
	ix.b.mu.RUnlock()
	for _, t := range ix.allTables() {
		if r, parts := t.round.Load(), ix.b.allStarted(t.topic); r != nil && parts != nil && len(parts) > len(r.parts) {
			r.cancel()
		} else if r != nil && parts != nil && len(parts) < len(r.parts) {
			r.interrupt()
		}
	}
	if ix.dir != nil && possible != nil {
		if err := ix.dir.KeepOnly(slices.Collect(maps.Keys(possible))); err != nil && due(&ix.warned) {
			ix.b.log.Warn().Err(err).Msg("cannot remove the saved state of topics that have none any more")
		}
	}
}

// start runs a table, after the one before it has released the partitions and the file. The caller
// holds mu.
func (ix *indexer) start(ctx context.Context, wg *sync.WaitGroup, t *table) {
	before := ix.stopped[t.topic]
	delete(ix.stopped, t.topic)
	ctx, t.stop = context.WithCancel(ctx)
	ix.tables[t.topic] = t
	wg.Go(func() {
		if before != nil {
			<-before
		}
		t.run(ctx)
		close(t.done)
		ix.check() // its file may have to go
	})
}

// stop ends a table soon. The caller holds mu.
func (ix *indexer) stop(t *table) {
	if t.stop(); ix.tables[t.topic] == t {
		delete(ix.tables, t.topic)
		ix.stopped[t.topic] = t.done
	}
}

func (ix *indexer) allTables() []*table {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	return slices.Collect(maps.Values(ix.tables))
}

// tableOf returns the table of a topic, or of a mapping's source. Nil: there is none.
func (ix *indexer) tableOf(topic string) *table {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	return ix.tables[ix.b.InKafka(port.TopicPartition{Topic: topic}).Topic]
}

// await waits until clients can get the state of a partition, and returns its index. With hidden it is
// enough that a mapping needs the index.
func (ix *indexer) await(ctx context.Context, p *Partition, hidden bool) (*round, *index, error) {
	if p.From != p.TP && !p.mappedWithState {
		return nil, nil, &port.NoStateError{Reason: stateOfSubject}
	}
	for {
		ix.mu.Lock()
		changed, decided, t := ix.changed, ix.topics[p.TP.Topic], ix.tables[p.From.Topic]
		none := ""
		if decided != nil && !(hidden && t != nil && p.source == p) {
			none = decided.none
		}
		ix.mu.Unlock()
		switch {
		case none == noAnswer:
			return nil, nil, Unavailable(errors.New(none))
		case none != "":
			return nil, nil, &port.NoStateError{Reason: none}
		case t != nil && decided != nil:
			if r, x := t.serving(), t.index(p.TP.Topic); r != nil && x != nil && int(p.TP.Partition) < len(r.parts) {
				return r, x, nil
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, nil, Unavailable(fmt.Errorf("the keys of %v are still being indexed: %w", p.TP, ctx.Err()))
		}
	}
}

// has reports whether a topic has state, as far as it is known.
func (ix *indexer) has(topic string) bool {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	if t := ix.topics[topic]; t != nil {
		return t.none == "" || t.none == noAnswer
	}
	cfg := ix.b.cfg
	if m := ix.b.Mapping(topic); m != nil {
		return m.HasState() && !cfg.NoState
	}
	return !cfg.NoState && (cfg.State != nil || cfg.Policies != nil)
}

func (ix *indexer) hasStrays(topic string) bool {
	t := ix.tableOf(topic)
	return t != nil && t.strays.Load()
}
