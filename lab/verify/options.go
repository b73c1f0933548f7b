package verify

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Options say what a Driver does. A negative number of clients means none, and zero means the
// default.
type Options struct {
	Nodes []string // client addresses of the nodes, as host:port; required
	Token string   // for the client ports; empty: none
	// TLS is the configuration for the client ports. Nil: they have no TLS.
	TLS *tls.Config

	Brokers []string  // addresses of Kafka; required
	Kafka   []kgo.Opt // options for every connection to Kafka, such as TLS and SASL

	// Dial connects to a node. Nil: with TCP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// Topics must be exposed by the cluster, and open for publishing unless Publishers is negative.
	// Create creates missing ones without retention, with this number of Partitions (default 6) and
	// of replicas (Replication, default the broker's).
	Topics      []string
	Create      bool
	Partitions  int
	Replication int

	// State is a compacted topic for clients that follow the state of its keys. It must be exposed
	// too. Create creates it with the settings in Compacted. Empty: there are no such clients.
	State string
	// StatePlain: nothing is written to that topic in transactions.
	StatePlain bool
	// ReuseMids makes publishers use each message id for many subjects, which nodes up to 0.8.0 take for retries.
	ReuseMids bool

	Duration    time.Duration // of the load; default 30 s
	Rate        int           // records per second written directly to Kafka; default 200
	TxnRate     int           // how many of these are in transactions; default a quarter
	PublishRate int           // publishes per second, for all publishers together; default 50
	Settle      time.Duration // A run ends when no missing record has arrived for this long. The default is 60 s.

	Publishers int // default 4
	KeySubs    int // subscribers of one key, per topic; default 6
	Roamers    int // subscribers that change between nodes, per topic; default 4
	SlowSubs   int // subscribers that read slowly, per topic; default 2
	SlowRate   int // bytes per second that a slow subscriber reads; default 16384
	Histories  int // subscribers that request a history, per topic and at the same time; default 2
	Crowd      int // subscribers of one key, per topic, all on the first node; default none

	CutEvery time.Duration // pause between cuts of random roamers; default 300 ms; negative: none
	Seed     uint64        // for all random choices; 0: a new one
	Limits   Limits

	// RunID begins the id of each record, and ids decide the values, including which are tombstones. The default is
	// random despite a Seed, because the topics may have the records of an earlier run with that seed.
	RunID string

	// Progress, if not nil, gets messages for people about what the driver does next. Only one
	// goroutine calls it.
	Progress func(format string, args ...any)
}

// ErrOptions means that an option has an invalid value.
var ErrOptions = errors.New("wrong option")

// url returns the WebSocket URL of the node at addr.
func (o *Options) url(addr string) string {
	if o.TLS != nil {
		return "wss://" + addr + "/ws"
	}
	return "ws://" + addr + "/ws"
}

// withDefaults checks the options, and returns them with defaults for missing ones.
func (o Options) withDefaults() (Options, error) {
	switch {
	case len(o.Nodes) == 0:
		return o, fmt.Errorf("%w: no nodes", ErrOptions)
	case len(o.Brokers) == 0:
		return o, fmt.Errorf("%w: no Kafka brokers", ErrOptions)
	case len(o.Topics) == 0:
		return o, fmt.Errorf("%w: no topics", ErrOptions)
	case o.Duration < 0 || o.Settle < 0:
		return o, fmt.Errorf("%w: a duration is negative", ErrOptions)
	}
	if o.RunID == "" {
		o.RunID = strconv.FormatUint(rand.Uint64()>>32, 36)
	}
	for _, d := range []struct {
		v  *int
		to int
	}{
		{&o.Partitions, 6}, {&o.Replication, -1}, {&o.Rate, 200}, {&o.PublishRate, 50}, {&o.Publishers, 4}, {&o.KeySubs, 6},
		{&o.Roamers, 4}, {&o.SlowSubs, 2}, {&o.SlowRate, 16 << 10}, {&o.Histories, 2},
	} {
		if *d.v == 0 {
			*d.v = d.to
		}
	}
	if o.TxnRate == 0 {
		o.TxnRate = max(0, o.Rate) / 4
	}
	o.Duration = orDuration(o.Duration, 30*time.Second)
	o.Settle = orDuration(o.Settle, time.Minute)
	o.CutEvery = orDuration(o.CutEvery, 300*time.Millisecond)
	for o.Seed == 0 {
		o.Seed = rand.Uint64()
	}
	if o.Dial == nil {
		o.Dial = new(net.Dialer).DialContext
	}
	if o.Progress == nil {
		o.Progress = func(string, ...any) {}
	}
	return o, nil
}

func orDuration(d, other time.Duration) time.Duration {
	if d == 0 {
		return other
	}
	return d
}

// keys are the keys of the records. The last one, nil, is the null key. Some share a prefix, and
// some have characters that a subject must escape.
var keys = func() (list [][]byte) {
	for i := range 16 {
		list = append(list, []byte("k"+strconv.Itoa(i)))
	}
	for i := range 6 {
		list = append(list, []byte("a/"+strconv.Itoa(i)))
	}
	return append(list, []byte("50%/é"), []byte("*"), []byte{0xff, '/', 0x01}, nil)
}()

// Counters count what a run has done so far.
type Counters struct {
	Written, Aborted, Published, Acked     int64
	Delivered, Disconnects, Resumes, Gaps  int64
	Subscribed, Subscribers, NotSubscribed int64
}

// counters are the Counters while all parts of a driver increase them.
type counters struct {
	written, aborted, published, acked    atomic.Int64
	delivered, disconnects, resumes, gaps atomic.Int64
	subscribed, subscribers               atomic.Int64 // subscribed: with a subscription now
}

func (c *counters) read() Counters {
	n := Counters{Written: c.written.Load(), Aborted: c.aborted.Load(), Published: c.published.Load(), Acked: c.acked.Load(),
		Delivered: c.delivered.Load(), Disconnects: c.disconnects.Load(), Resumes: c.resumes.Load(), Gaps: c.gaps.Load(),
		Subscribed: c.subscribed.Load(), Subscribers: c.subscribers.Load()}
	n.NotSubscribed = n.Subscribers - n.Subscribed
	return n
}
