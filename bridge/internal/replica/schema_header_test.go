package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// headerEncoder writes a frame with what clients get of a record.
type headerEncoder struct{ Encoder }

func (headerEncoder) AppendMsg(dst []byte, _ bridge.TopicPartition, r bridge.Record, _, _ bridge.Position, _ bool) []byte {
	return fmt.Appendf(dst, "%s=%q %s\n", r.Key, r.Value, r.Headers)
}

// Values and keys with their schema ids in headers are decoded like others, live and from Kafka,
// and clients do not see the headers.
func TestSchemasInHeaders(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A", "K")
	guid := func(last byte) []byte { return append([]byte{1, 0xcc}, append(make([]byte, 14), last)...) }
	number := []byte{0, 0, 0, 0, 1}
	other := bridge.Header{Key: "h", Value: []byte("x")}
	for _, r := range []bridge.Record{
		{Key: []byte("o"), Value: []byte("a"), Headers: []bridge.Header{{Key: replica.HeaderKeySchema, Value: guid(2)}, other, {Key: replica.HeaderValueSchema, Value: guid(1)}}},
		{Key: []byte("o"), Value: []byte("b"), Headers: []bridge.Header{{Key: replica.HeaderValueSchema, Value: guid(9)}, {Key: replica.HeaderValueSchema, Value: number}}}, // the last one counts
		{Key: []byte("o"), Value: []byte(Written(1, "c")), Headers: []bridge.Header{{Key: replica.HeaderValueSchema, Value: []byte("?")}}},
		{Key: []byte("o"), Value: []byte("7"), Headers: []bridge.Header{{Key: replica.HeaderValueSchema, Value: guid(9)}}}, // it must not be read as a schema number
		{Key: []byte("o"), Headers: []bridge.Header{{Key: replica.HeaderKeySchema, Value: guid(2)}}},
	} {
		if _, err := k.Produce(Context(t), Orders0, r); err != nil {
			t.Fatal(err)
		}
	}
	n := r.AddNode(t, k, "n1", WithSchemas(f), func(c *bridge.Config) { c.SchemaKeys, c.Encoder = map[string]bool{"orders": true}, headerEncoder{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	want := []string{`K(o)="A(a)" [{h x}]`, `o="A(b)" []`, `o="A(c)" [{__value_schema_id ?}]`, fmt.Sprintf(`o=%q []`, string(guid(9))+"7"), `K(o)="" []`}
	n.WantShown(Orders0, want...)
	var got []string
	err := n.Replay(Context(t), Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
		for _, r := range run.Records {
			got = append(got, strings.TrimSpace(string(headerEncoder{}.AppendMsg(nil, Orders0, r.Record, r.Pos, r.Pos, false))))
		}
		if run.At == At(1, 5) {
			return bridge.ErrStop
		}
		return nil
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("from Kafka: %q %v, want %q", got, err, want)
	}
	if id := bridge.SchemaID(guid(9)[1:]); id.String() != "cc000000-0000-0000-0000-000000000009" {
		t.Errorf("%v", id)
	}

	// A client's own header would make other consumers decode its publish with the wrong schema.
	req := bridge.PublishRequest{Topic: "orders", Key: []byte("o"), Value: []byte("a"), Headers: []bridge.Header{{Key: replica.HeaderValueSchema, Value: guid(1)}}}
	if _, err := n.Publish(Context(t), req); !errors.As(err, new(*bridge.SchemaMismatchError)) {
		t.Error(err)
	}
}
