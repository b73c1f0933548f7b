package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	webpush "github.com/SherClockHolmes/webpush-go"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A desk has a Kafka, a push service and the notifier, in virtual time and on a simulated network.
// Ben has the tickets 1 and 2, Chloe has 3, and each has a device "phone".
type desk struct {
	*testing.T
	brokers  []string
	producer *kafkatest.Producer
	service  string // its origin
	sender   *webPush
	stop     func()
	comments int

	mu       sync.Mutex
	answers  map[string]http.HandlerFunc // by path; the others get 201
	requests []string                    // the paths that the service has got since the last expect
	bodies   []string                    // of all notifications
}

func deskTest(t *testing.T, test func(*desk)) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		d := &desk{T: t, answers: map[string]http.HandlerFunc{}}
		d.brokers = kafkatest.Fake(t, kfake.SeedTopics(2, "tickets", "members", "comments", "devices", "receipts", "pushed")).Brokers()
		d.producer = kafkatest.NewProducer(t, d.brokers)
		d.service = d.listen("service")
		private, public, err := webpush.GenerateVAPIDKeys()
		if err != nil {
			t.Fatal(err)
		}
		d.sender = newWebPush([]string{d.service}, "test@example.com", public, private)
		d.sender.options.HTTPClient.(*http.Client).Transport = simnet.Transport{}
		for id, user := range map[string]string{"1": "ben", "2": "ben", "3": "chloe"} {
			d.put("tickets", id, ticket{Team: "billing", Title: "Help", Assignee: user})
		}
		for _, user := range []string{"ben", "chloe"} {
			d.put("members", user+"/billing", struct{}{})
			d.register(user + "/phone")
		}
		d.start()
		defer func() { d.stop() }()
		test(d)
	})
}

// listen starts a push service on a host, and returns its origin.
func (d *desk) listen(host string) string {
	listener, err := simnet.Of(d.T).Process(host).Listen("tcp", ":80")
	if err != nil {
		d.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice a client that leaves
		d.mu.Lock()
		d.requests = append(d.requests, r.URL.Path[1:])
		answer := d.answers[r.URL.Path[1:]]
		d.mu.Unlock()
		if answer == nil {
			answer = status(http.StatusCreated)
		}
		answer(w, r)
	})}
	go func() { _ = server.Serve(listener) }()
	d.Cleanup(func() { _ = server.Close() })
	return "http://" + listener.Addr().String()
}

func status(code int, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if len(header) > 0 {
			w.Header().Set(header[0], header[1])
		}
		w.WriteHeader(code)
	}
}

func (d *desk) answer(device string, with http.HandlerFunc) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answers[device] = with
}

func (d *desk) start(options ...kgo.Opt) {
	options = append(options, kgo.SeedBrokers(d.brokers...), kgo.Dialer(simnet.DialContext))
	send := func(ctx context.Context, device []byte, n notification) (time.Duration, error) {
		d.mu.Lock()
		d.bodies = append(d.bodies, n.Body)
		d.mu.Unlock()
		return d.sender.send(ctx, device, n)
	}
	ctx, cancel := context.WithCancel(d.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx, send, options...); ctx.Err() == nil {
			d.Errorf("the notifier has ended: %v", err)
		}
	})
	d.stop = func() { cancel(); running.Wait() }
}

func (d *desk) put(topic, key string, row any) {
	d.producer.Produce(d.record(topic, key, row))
}

func (d *desk) record(topic, key string, row any) *kgo.Record {
	if row == nil {
		return tombstone(topic, key)
	}
	value, err := json.Marshal(row)
	if err != nil {
		d.Fatal(err)
	}
	return &kgo.Record{Topic: topic, Key: []byte(key), Value: value}
}

func (d *desk) register(device string) { d.registerAt(d.service, device) }

func (d *desk) registerAt(origin, device string) {
	keys := webpush.Keys{Auth: "AAAAAAAAAAAAAAAAAAAAAA", P256dh: d.sender.options.VAPIDPublicKey} // any point of the curve will do
	d.put("devices", device, webpush.Subscription{Endpoint: origin + "/" + device, Keys: keys})
}

// comment adds one by Anna, and returns its id.
func (d *desk) comment(ticket int) int {
	d.comments++
	d.put("comments", strconv.Itoa(d.comments), comment{ID: d.comments, Ticket: ticket, Author: "anna", Text: fmt.Sprint("text ", d.comments), Created: time.Now()})
	return d.comments
}

// expect lets some time pass, and checks which devices have got a request since its last call.
func (d *desk) expect(within time.Duration, devices ...string) {
	d.Helper()
	time.Sleep(within)
	d.mu.Lock()
	defer d.mu.Unlock()
	slices.Sort(d.requests)
	slices.Sort(devices)
	if !slices.Equal(d.requests, devices) {
		d.Fatalf("after %s the push service has requests for %q, want %q", within, d.requests, devices)
	}
	d.requests = nil
}

func (d *desk) expectBodies(want ...string) {
	d.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if got := slices.Sorted(slices.Values(d.bodies)); !slices.Equal(got, want) {
		d.Fatalf("the notifications say %q, want %q", got, want)
	}
}

// isRegistered reads Kafka.
func (d *desk) isRegistered(device string) (is bool) {
	for _, r := range kafkatest.ReadCommitted(d.T, d.brokers, "devices") {
		if string(r.Key) == device {
			is = r.Value != nil
		}
	}
	return is
}
