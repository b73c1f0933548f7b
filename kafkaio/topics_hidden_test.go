package kafkaio

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

func (r *rig) meta(topic string) (bridge.TopicMeta, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m, ok := r.metas[len(r.metas)-1][topic]
	return m, ok
}

// A hidden topic stays, by name or by pattern, and whether or not the broker looks topics up by id.
func TestTopicsHidden(t *testing.T) {
	for name, tc := range map[string]struct {
		selectors string
		versions  *kversion.Versions
	}{
		"a pattern": {"/a.*/", kversion.Stable()}, "a name": {"a", kversion.Stable()}, "without ids": {"/a.*/", kversion.V2_5_0()},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				k := kafkatest.Fake(t, kfake.SeedTopics(2, "a"), kfake.MaxVersions(tc.versions))
				r := newRig(t, k.Brokers(), tc.selectors)
				time.Sleep(time.Second)
				before, _ := r.meta("a")
				hide := kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: "a", Err: kerr.TopicAuthorizationFailed, Count: -1}
				hidden := k.Fault(hide)
				asked := k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Observe: true, Count: -1, When: func(req kmsg.Request) bool {
					return len(req.(*kmsg.MetadataRequest).Topics) > 0
				}})
				time.Sleep(5 * time.Minute)
				if m, _ := r.meta("a"); !m.Hidden || m.Partitions != 2 || len(r.topics.Missing()) != 1 {
					t.Errorf("while it is hidden: %+v, missing: %v", m, r.topics.Missing())
				}
				if _, err := r.offsets.End(t.Context(), tp("a", 0)); !errors.Is(err, port.ErrMayNotRead) {
					t.Errorf("its end: %v", err)
				}
				if tc.selectors != "a" && asked.Hits() > 5 {
					t.Errorf("Kafka has logged %d refusals in five minutes", asked.Hits())
				}
				hidden.Remove()
				time.Sleep(2 * defaultTopicsInterval)
				if m, _ := r.meta("a"); m != before || len(r.topics.Missing()) > 0 {
					t.Errorf("afterwards: %+v, want %+v; missing: %v", m, before, r.topics.Missing())
				}

				k.Fault(hide)
				time.Sleep(2 * defaultTopicsInterval)
				must(t, k.DeleteTopic("a"))
				time.Sleep(2 * recheckHidden)
				if _, stays := r.meta("a"); stays != before.ID.IsZero() {
					t.Errorf("deleted while it is hidden, it stays: %v", stays)
				}
			})
		})
	}
}

// A topic that appears is certainly new only if no ACL can have hidden it.
func TestTopicsRevealed(t *testing.T) {
	read := kfake.ACL{Resource: kmsg.ACLResourceTypeTopic, Name: "a", Pattern: kmsg.ACLResourcePatternTypePrefixed, Operation: kmsg.ACLOperationRead, Allow: true}
	for name, tc := range map[string]struct {
		user, selectors string
		mayBeOld        bool
	}{
		"a pattern": {"reader", "/a.*/", true}, "a name that was unknown": {"reader", "a", false}, "no ACLs": {"admin", "/a.*/", false},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				k := kafkatest.Fake(t, kfake.EnableSASL(), kfake.EnableACLs(), kfake.Superuser("PLAIN", "admin", "pw"), kfake.User("PLAIN", "reader", "pw", read))
				_, mech, err := Security{Mechanism: "PLAIN", Username: tc.user, Password: secret.Of("pw")}.Build()
				must(t, err)
				r := newRigWith(t, Config{Brokers: k.Brokers(), SASL: mech}, tc.selectors)
				time.Sleep(10 * time.Minute)
				created := time.Now()
				must(t, k.CreateTopic("a", 1, nil))
				time.Sleep(2 * defaultTopicsInterval)
				m, _ := r.meta("a")
				margin := created.Sub(time.UnixMilli(m.HiddenUntil))
				if m.Initial || !m.Exposed || (m.HiddenUntil != 0) != tc.mayBeOld || tc.mayBeOld && (margin < clockMargin || margin > 2*clockMargin) {
					t.Errorf("%+v, created at %d", m, created.UnixMilli())
				}
			})
		})
	}
}
