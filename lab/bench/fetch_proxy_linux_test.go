package bench

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// The scenarios with TLS need the bench's own Kafka, so TestBenchOfPhonesThatWake leaves them out.
func TestFetchProxyCountsThroughTLS(t *testing.T) {
	l, err := newSecureListener(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "t"), kfake.TLS(l.tls), kfake.EnableSASL(),
		kfake.Superuser("SCRAM-SHA-512", scramUser, l.password))
	p, err := startFetchProxy(kafka.Brokers(), kafkaLink{roundTrip: time.Millisecond}, l.tls)
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	cl, err := kgo.NewClient(kgo.SeedBrokers(p.brokers()), kgo.DialTLSConfig(l.tls), kgo.ConsumeTopics("t"),
		kgo.SASL(scram.Auth{User: scramUser, Pass: l.password}.AsSha512Mechanism()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	const size = 3 * relayBuffer
	err = cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, size)}).FirstErr()
	if err != nil {
		t.Fatal(err)
	}
	fetched := cl.PollFetches(t.Context())
	if records := fetched.Records(); len(records) != 1 || len(records[0].Value) != size {
		t.Fatalf("got %d records: %v", len(records), fetched.Err())
	}
	// The client fetches from the address in the metadata, so these counts show that the proxy has replaced it.
	if p.fetches.Load() == 0 || p.responseBytes.Load() < size || p.connections.Load() < 2 {
		t.Errorf("%d fetches, %d bytes, %d connections", p.fetches.Load(), p.responseBytes.Load(), p.connections.Load())
	}
}
