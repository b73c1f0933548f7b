package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// The topic trades is typical for a company: it has Avro values, and keys that no app needs. Apps
// get JSON, with each trader's own trades under /my-trades/NAME/*. An existing Kafka gets it only
// with -registry-port, because it may have its own topic of that name.
const (
	tradesMapping = "my-trades=trades:${value.trader}/${key}"
	tradeSchemaID = 1
	tradeSchema   = `{"type":"record","name":"Trade","fields":[{"name":"trader","type":"string"},{"name":"symbol","type":"string"},` +
		`{"name":"lots","type":"int"},{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}`
)

var traders = []string{"anna", "ben", "chloe"}

// exposeTrades configures a node to serve the topic.
func exposeTrades(c *config.Config) error {
	m, err := bridge.ParseMapping(tradesMapping)
	c.Mappings = []*bridge.Mapping{m}
	c.Formats = map[string]native.Format{"trades": native.FormatSchema}
	c.Registry = &schema.RegistryConfig{URLs: []string{"http://registry.invalid"}, Transport: demoRegistry{}}
	return err
}

// hasTrades reports whether the demo has the topic trades.
func (c *options) hasTrades() bool { return c.registryPort != 0 || len(c.brokers) == 0 }

// demoRegistry is a schema registry with one schema.
type demoRegistry struct{}

func (demoRegistry) answer(path string) (status int, body []byte) {
	if path != fmt.Sprintf("/schemas/ids/%d", tradeSchemaID) && !strings.HasPrefix(path, "/subjects/trades-value/versions/") {
		return http.StatusNotFound, []byte(`{"error_code":40403,"message":"Schema not found"}`)
	}
	body, _ = json.Marshal(map[string]any{"subject": "trades-value", "version": 1, "id": tradeSchemaID, "schema": tradeSchema}) // cannot fail
	return http.StatusOK, body
}

// RoundTrip answers the node in this process.
func (d demoRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := d.answer(r.URL.Path)
	return &http.Response{
		StatusCode: status, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}, Request: r,
		Body: io.NopCloser(bytes.NewReader(body)),
	}, nil
}

// ServeHTTP answers nodes elsewhere.
func (d demoRegistry) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	status, body := d.answer(r.URL.Path)
	rw.WriteHeader(status)
	_, _ = rw.Write(body) // a node that got no answer asks again
}

// produceTrades writes one sample trade per second to topic trades until ctx ends.
func (k *kafka) produceTrades(ctx context.Context) {
	written := avro.MustParse(tradeSchema)
	all := instruments()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for n := 1; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		value, err := written.AppendEncode([]byte{0, 0, 0, 0, tradeSchemaID}, map[string]any{
			"trader": traders[n%len(traders)], "symbol": all[rand.IntN(len(all))].symbol, "lots": 1 + rand.IntN(20), "at": time.Now(),
		})
		if err != nil {
			return // cannot happen: a test reads these records
		}
		k.client.TryProduce(ctx, &kgo.Record{Topic: "trades", Key: fmt.Appendf(nil, "t%d", n), Value: value}, nil)
	}
}
