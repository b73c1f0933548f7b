package bridge_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// A client that has got "a" may disconnect. Its resume would not report the records before "a" again, and need not
// report the later one either: the registry may be back, or the key index may let it skip that record.
func TestGapPrecedesEachRecordThatFollowsAMissedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		for _, key := range []string{Written(9, "mine"), Written(9, "mine"), "a", "b", Written(9, "other"), "c"} {
			k.Write(Orders0, key, "v")
		}
		n := r.AddNode(t, k, "n1", WithSchemaKeys(NewSchemaRegistry()))
		leadOrders(n)
		var replayed []string
		err := n.Replay(Context(t), Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
			if run.Gap != "" {
				replayed = append(replayed, fmt.Sprint("gap", run.At.Seqno))
			}
			for _, r := range run.Records {
				replayed = append(replayed, string(r.Key))
			}
			if run.At == At(1, 6) {
				return bridge.ErrStop
			}
			return nil
		})
		if got := strings.Join(replayed, " "); err != nil || got != "gap2 a b gap5 c" {
			t.Errorf("a replay has %s, and the error %v", got, err)
		}
		if gaps := n.Store.Log(Orders0.Topic, 0).Gaps(0); len(gaps) != 2 || gaps[0].At != At(1, 2) || gaps[1].At != At(1, 5) {
			t.Errorf("the cache has the gaps %v", gaps)
		}
	})
}
