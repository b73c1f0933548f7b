package kafkatest

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestAdminRetriesAfterATimeout(t *testing.T) {
	fake := Fake(t)
	c := At(t, fake.Brokers())
	afterTimeout := func(key kmsg.Key, step func()) {
		// The second time, the retry finds the step done, as if the broker had carried out the request that timed out.
		for range 2 {
			fake.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: kerr.RequestTimedOut})
			step()
		}
	}
	afterTimeout(kmsg.CreateTopics, func() { c.CreateTopic("orders", 1, nil) })
	afterTimeout(kmsg.CreatePartitions, func() { c.AddPartitions("orders", 2) })
	afterTimeout(kmsg.DeleteTopics, func() { c.DeleteTopic("orders") })
	if err := Admin(fake.Brokers()).DeleteTopic(t.Context(), "orders"); !errors.Is(err, kerr.UnknownTopicOrPartition) {
		t.Errorf("deleting an unknown topic returns %v", err)
	}
}
