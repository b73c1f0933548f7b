package backendtest

import (
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// Kafka removes a member from its group after a pause of a few seconds. The backend must join again.
func TestGoBackendSurvivesALostSession(t *testing.T) {
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "commands", "replies"))
	var isLost, hasRejoined atomic.Bool
	kafka.ControlKey(int16(kmsg.Heartbeat), func(request kmsg.Request) (kmsg.Response, error, bool) {
		answer := request.ResponseKind().(*kmsg.HeartbeatResponse)
		answer.ErrorCode = kerr.UnknownMemberID.Code
		isLost.Store(true) // The fake drops this function after one call.
		return answer, nil, true
	})
	kafka.ControlKey(int16(kmsg.JoinGroup), func(kmsg.Request) (kmsg.Response, error, bool) {
		hasRejoined.Store(isLost.Load())
		return nil, nil, false
	})
	s := &stage{t: t, brokers: kafka.Brokers(), user: "anna"}
	s.command = append(goBackend(t), strings.Join(s.brokers, ","), filepath.Join(t.TempDir(), "seats.db"))
	running := s.start(io.Discard)
	whileRunning := func(what string, isDone func() bool) {
		eventually(t, what, func() bool {
			select {
			case <-running.Exited:
				t.Fatalf("the backend has ended: %v", running.Err)
			default:
			}
			return isDone()
		})
	}
	whileRunning("the backend to join again", hasRejoined.Load)
	headers := []kgo.RecordHeader{{Key: bridge.HeaderUser, Value: []byte(s.user)}, {Key: bridge.HeaderMid, Value: []byte("a")}}
	kafkatest.NewProducer(t, s.brokers).Produce(&kafkatest.Record{Topic: "commands", Key: []byte("show"), Value: []byte(`{"book":1}`), Headers: headers})
	whileRunning("the reply", func() bool { return len(s.replies("a")) > 0 })
}
