package kafkaid

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/atomicfile"
)

// fileName is the file in a voter's data directory that has its Binding.
const fileName = "kafka.json"

// Load returns the binding in a data directory. It is zero if there is none.
func Load(dataDir string) (b Binding, err error) {
	file := filepath.Join(dataDir, fileName)
	content, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return Binding{}, nil
	}
	if err == nil {
		err = json.Unmarshal(content, &b)
	}
	if err != nil {
		return Binding{}, fmt.Errorf("read %s: %w: if the file is damaged, delete it, and the node asks the other voters", file, err)
	}
	if b.ID == placeholderID {
		return Binding{}, nil
	}
	return b, nil
}

// An OtherKafkaError says why a node may not use a broker.
type OtherKafkaError struct {
	Own, Reached string
	// NeedsRestart means that the process has used another Kafka than Own.
	NeedsRestart bool
}

func (e *OtherKafkaError) Error() string {
	if e.NeedsRestart {
		return fmt.Sprintf("this node has used the Kafka cluster %q, but its cluster now belongs to %q: restart the node with that Kafka in TIDEWIRE_KAFKA_BROKERS", e.Reached, e.Own)
	}
	return fmt.Sprintf("this is another Kafka cluster: its id is %q, but the node belongs to %q. Correct TIDEWIRE_KAFKA_BROKERS. "+
		"To start a new cluster with this Kafka, use an empty TIDEWIRE_DATA_DIR. "+
		"If you mean to move all nodes to this Kafka, run: tidectl failover -to %q", e.Reached, e.Own, e.Reached)
}

var errUndecided = errors.New("the node waits until a majority of the voters reaches the same Kafka cluster: start them, and compare their TIDEWIRE_KAFKA_BROKERS")

// A Gate owns the binding of a node, and decides which brokers the node may use. Any goroutine may call it.
//
// A process uses only one Kafka in its life. Its producer ids, fetch sessions and metadata are valid only there, and
// a failover needs a restart anyway, for the new addresses.
type Gate struct {
	dataDir string // dataDir is empty on an edge.
	log     zerolog.Logger
	news    chan struct{}

	deciding sync.Mutex // deciding is held from a decision until it is stored, and is taken before mu.

	mu      sync.Mutex
	own     Report
	decided chan struct{}    // decided is closed when the node has a binding.
	used    string           // used is the id of the Kafka that this process has used, if any.
	retired *OtherKafkaError // retired is set once the binding has named another Kafka than used.
}

// NewGate returns the gate of a node. An edge has no data directory.
func NewGate(dataDir string, log zerolog.Logger) *Gate {
	return &Gate{dataDir: dataDir, log: log, news: make(chan struct{}, 1), decided: make(chan struct{})}
}

// Restore takes the binding in the data directory. Call it once, when the node has locked the directory, and before
// Hear and FailOver.
func (g *Gate) Restore() error {
	if g.dataDir == "" {
		return nil
	}
	b, err := Load(g.dataDir)
	if err != nil || b.ID == "" {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.own.Binding = b
	close(g.decided)
	return nil
}

// Admit returns nil if the node may use a broker with this cluster id. A node without a binding waits for one until
// ctx ends. A broker that names no id cannot be told from others, and is admitted.
func (g *Gate) Admit(ctx context.Context, id string) error {
	if id == "" {
		return nil
	}
	g.noteReached(id)
	select {
	case <-g.decided:
	case <-ctx.Done():
		if g.Report().Binding.ID == "" {
			return errUndecided
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.retired != nil:
		return g.retired
	case id != g.own.Binding.ID:
		return &OtherKafkaError{Own: g.own.Binding.ID, Reached: id}
	}
	g.used = id
	return nil
}

func (g *Gate) noteReached(id string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.own.Reached != id && g.own.Binding.ID == "" {
		g.announce()
	}
	g.own.Reached = id
}

// News returns a channel that receives a value when the other nodes should get the report at once.
func (g *Gate) News() <-chan struct{} { return g.news }

func (g *Gate) announce() {
	select {
	case g.news <- struct{}{}:
	default:
	}
}

// Report returns what the node tells the others.
func (g *Gate) Report() Report {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.own
}

// Retired returns an error if the process has used a Kafka that its cluster has left.
func (g *Gate) Retired() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.retired == nil {
		return nil
	}
	return g.retired
}

// Hear decides anew, after the node has asked the voters. An error means that the binding cannot be stored.
func (g *Gate) Hear(voters Voters) error {
	g.deciding.Lock()
	defer g.deciding.Unlock()
	return g.bind(Decide(g.Report(), voters))
}

// HasUsedAnother reports whether a failover to a Kafka would retire this process.
func (g *Gate) HasUsedAnother(id string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.used != "" && g.used != id
}

// FailOver binds the node to another Kafka, and numbers the failover. The other nodes follow when they have its report.
func (g *Gate) FailOver(to Binding, now time.Time) error {
	g.deciding.Lock()
	defer g.deciding.Unlock()
	defer g.announce()
	to.Failover = max(uint64(now.UnixMilli()), g.Report().Binding.Failover+1)
	return g.bind(to)
}

// bind stores a binding, and then puts it into effect. The caller holds deciding.
func (g *Gate) bind(b Binding) error {
	before := g.Report().Binding
	if b == before {
		return nil
	}
	if g.dataDir != "" {
		content, _ := json.Marshal(b) // It cannot fail.
		if err := atomicfile.Write(filepath.Join(g.dataDir, fileName), content); err != nil {
			return fmt.Errorf("store Kafka's cluster id: %w", err)
		}
	}
	g.log.Info().Str("cluster_id", b.ID).Str("former_cluster_id", before.ID).Msg("the node belongs to this Kafka cluster from now on")
	g.mu.Lock()
	defer g.mu.Unlock()
	g.own.Binding = b
	if g.used != "" && (g.used != b.ID || g.retired != nil) {
		g.retired = &OtherKafkaError{Own: b.ID, Reached: g.used, NeedsRestart: true}
	}
	if before.ID == "" {
		close(g.decided)
	}
	return nil
}
