package kafkatest

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// If a delayed request outlived the cluster, the bubble would never end, and this test would time out.
func TestFakeEndsDelayedRequestsWhenItCloses(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const requests = 3
		fake := Fake(t)
		began, ended := make(chan struct{}, requests), make(chan struct{}, requests)
		fake.ControlKey(int16(kmsg.ApiVersions), func(kmsg.Request) (kmsg.Response, error, bool) {
			began <- struct{}{}
			fake.SleepControl(func() { time.Sleep(time.Second) })
			ended <- struct{}{}
			return nil, nil, false
		})
		for range requests {
			conn, err := simnet.DialContext(t.Context(), "tcp", fake.Brokers()[0])
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			request := kmsg.NewRequestFormatter().AppendRequest(nil, kmsg.NewPtrApiVersionsRequest(), 1)
			if _, err := conn.Write(request); err != nil {
				t.Fatal(err)
			}
			<-began
		}
		fake.Close()
		for range requests {
			<-ended
		}
	})
}
