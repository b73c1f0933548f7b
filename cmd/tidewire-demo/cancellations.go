package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The app of examples/my-orders-react sends its requests to the first topic, and reads the replies from the second.
const (
	requestTopic = "order-requests"
	replyTopic   = "order-replies"
)

// cancellation is the value of a request, whose key is that of its order.
type cancellation struct {
	Do     string `json:"do"`
	Placed string `json:"placed"` // Keys are reused, so this says which order the customer has seen.
}

// serveCancellations answers requests until ctx ends or Kafka fails. It needs no consumer group and stores no replies,
// because the embedded Kafka ends with this process, and a repeated cancellation changes nothing.
func (k *kafka) serveCancellations(ctx context.Context, s *shop) error {
	for topic, policy := range map[string]string{requestTopic: "delete", replyTopic: "compact"} {
		config := map[string]*string{"cleanup.policy": &policy}
		if _, err := kadm.NewClient(k.client).CreateTopic(ctx, 1, -1, config, topic); err != nil {
			return fmt.Errorf("create topic %s: %w", topic, err)
		}
	}
	consumer, err := kgo.NewClient(kgo.SeedBrokers(k.brokers...), kgo.ConsumeTopics("orders", requestTopic))
	if err != nil {
		return err
	}
	defer consumer.Close()
	for ctx.Err() == nil {
		records := consumer.PollFetches(ctx).Records() // The client retries after errors by itself.
		for _, r := range records {
			if r.Topic == "orders" { // Rows come first, so that a request is decided by the newest one.
				s.adopt(r)
			}
		}
		for _, r := range records {
			if r.Topic != requestTopic {
				continue
			}
			if err := s.answer(ctx, r); err != nil {
				return fmt.Errorf("answer a request: %w", err)
			}
		}
	}
	return nil
}

// answer cancels an order or refuses to, and writes the reply.
func (s *shop) answer(ctx context.Context, request *kgo.Record) error {
	headers := map[string]string{}
	for _, h := range request.Headers {
		headers[h.Key] = string(h.Value)
	}
	user, mid := headers["tidewire-user"], headers["tidewire-mid"]
	if user == "" || mid == "" || strings.Contains(user, "/") {
		return nil // Nobody may read a reply under such a key.
	}
	refusal, err := s.cancel(ctx, user, string(request.Key), request.Value)
	if err != nil {
		return err
	}
	value, _ := json.Marshal(struct { // This cannot fail, because the reply has only text.
		Refused string `json:"refused,omitempty"`
	}{refusal})
	return s.produce(ctx, &kgo.Record{Topic: replyTopic, Key: []byte(user + "/" + mid), Value: value})
}

// cancel changes only the state of the current row. It returns the reason if it refuses.
func (s *shop) cancel(ctx context.Context, user, key string, value []byte) (refusal string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var c cancellation
	row := s.rows[key]
	switch {
	case json.Unmarshal(value, &c) != nil || c.Do != "cancel":
		return "the request cannot be read", nil
	case !strings.HasPrefix(key, user+"/"):
		return "it is not your order", nil
	case row.fields == nil || row.Placed != c.Placed:
		return "the order no longer exists", nil
	case row.State == cancelled:
		return "", nil
	case !row.isOpen():
		return "it has already been sent", nil
	}
	return "", s.write(ctx, key, row.withState(cancelled))
}
