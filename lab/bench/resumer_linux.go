package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// crowdCacheTTL is so short that the resumer's records have left the cache when it asks for them.
	crowdCacheTTL = "TIDEWIRE_CACHE_TTL=1s"
	// resumeEvery leaves the cache time for that.
	resumeEvery = 3 * time.Second
)

// A resumer is an earlier client that keeps resuming from a position that only Kafka has, while a crowd arrives.
type resumer struct {
	conn    *websocket.Conn
	prod    *producer
	key     string
	subject string
	vector  json.RawMessage
	missed  int // how many records the next resume must bring
}

// A resumerFrame has what a resumer reads of the node's frames.
type resumerFrame struct {
	Op, Message string
	At          json.RawMessage
}

// newResumer connects to the first node, and returns once the first resume can be measured.
func newResumer(ctx context.Context, nodes *tidewire) (*resumer, error) {
	r := &resumer{prod: nodes.prod, key: "resumer"}
	// In the partition of the other earlier clients, each resume would read more than the one before.
	for bridge.PartitionFor([]byte(r.key), partitions) == bridge.PartitionFor(nodes.prod.keys[0], partitions) {
		r.key += "r"
	}
	r.subject = "/" + nodes.topic + "/" + r.key
	scheme := "ws://"
	if nodes.tls[0] != nil {
		scheme = "wss://"
	}
	var err error
	r.conn, _, err = websocket.Dial(ctx, scheme+nodes.hosts[0]+"/ws", &websocket.DialOptions{
		HTTPClient: &http.Client{Transport: &http.Transport{TLSClientConfig: nodes.tls[0]}},
		HTTPHeader: http.Header{"Authorization": {"Bearer " + nodes.token()}},
	})
	if err != nil {
		return nil, err
	}
	_, err = r.resume(ctx)
	if err == nil {
		err = mono.Sleep(ctx, resumeEvery)
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

// resume subscribes, and returns how long it took until the subscription was live. It then unsubscribes, and writes
// the record that the next resume must bring.
func (r *resumer) resume(ctx context.Context) (time.Duration, error) {
	began, sub := time.Now(), map[string]any{"op": "sub", "subject": r.subject}
	if r.vector != nil {
		sub["resume"] = r.vector
	}
	got, err := r.ask(ctx, sub, "live")
	took := time.Since(began)
	if err != nil {
		return took, err
	}
	if got != r.missed {
		return took, fmt.Errorf("a resume from Kafka brought %d records instead of %d", got, r.missed)
	}
	_, err = r.ask(ctx, map[string]any{"op": "unsub", "id": 1, "subject": r.subject}, "unsubbed")
	r.prod.write([]byte(r.key), []byte("1"))
	r.missed = 1
	return took, err
}

// ask sends an op, and counts the records that come before its answer.
func (r *resumer) ask(ctx context.Context, op map[string]any, answer string) (records int, err error) {
	err = wsjson.Write(ctx, r.conn, op)
	for f := (resumerFrame{}); err == nil && f.Op != answer; {
		f = resumerFrame{}
		err = wsjson.Read(ctx, r.conn, &f)
		switch f.Op {
		case "msg":
			records++
		case "error":
			err = fmt.Errorf("the resume from Kafka got an error: %s", f.Message)
		}
		if f.At != nil {
			r.vector = f.At
		}
	}
	return records, err
}

// run resumes until during ends, and notes the longest wait and whether a resume has failed. An older build may fail.
func (r *resumer) run(ctx, during context.Context) (longest time.Duration, failed float64) {
	for {
		limited, cancel := context.WithTimeout(ctx, crowdLimit)
		took, err := r.resume(limited)
		cancel()
		longest = max(longest, took)
		if err != nil {
			return longest, 1
		}
		if mono.Sleep(during, resumeEvery) != nil {
			return longest, 0
		}
	}
}

func (r *resumer) close() { _ = r.conn.CloseNow() }
