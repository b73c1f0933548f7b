package flow

import (
	"encoding/hex"
	"math/rand/v2"
	"testing"
)

// FuzzWindow lets a client answer pings late, merged, twice or with other payloads. Whatever it has done, both the answer
// to the last ping and time alone must let records flow again.
func FuzzWindow(f *testing.F) {
	for seed := range byte(20) {
		script := make([]byte, 2000)
		_, _ = rand.NewChaCha8([32]byte{seed}).Read(script)
		f.Add(script)
	}
	f.Fuzz(func(t *testing.T, script []byte) {
		var w Window
		now := int64(1<<32 - 5000) // The time in the payload wraps around soon.
		w.Start(now)
		pings := [][]byte{w.AppendPing(nil, now)}
		for ; len(script) >= rawPayloadSize; script = script[2:] {
			n := int(script[1])
			ping := pings[max(0, len(pings)-1-n%5)]
			switch script[0] % 8 {
			case 0:
				now += int64(n * n / 10)
			case 1:
				w.Pong(ping, now)
			case 2:
				kept := n % 13
				w.Pong(hex.AppendEncode(ping[:2*kept:2*kept], script[:rawPayloadSize-kept]), now)
			case 3:
				w.Received(n*n, now)
			default:
				switch {
				case w.Room(now) > 0:
					w.Sent(n*n, now)
				case n%2 == 0 && w.FloorRoom(now) > 0:
					w.SentOnFloor(n*n, now)
				case w.BypassRoom(now) > 0:
					w.SentInBypass(n*n, now)
				}
			}
			if w.ShouldPing(now) || w.Room(now) == 0 && w.ShouldRetry(now) {
				pings = append(pings, w.AppendPing(nil, now))
			}
			if w.acked > w.pinged || w.pinged > w.sent || w.size < minSize || w.size > maxSize {
				t.Fatalf("%+v", w)
			}
			if later := now + maxWait; w.Room(later) == 0 && !w.MustPing() && (w.FloorRoom(later) == 0 || w.BypassRoom(later) == 0) {
				t.Fatalf("no room without a pong: %+v", w)
			}
			if answered := w; w.Room(now) == 0 {
				answered.Pong(pings[len(pings)-1], now)
				if answered.Room(now) == 0 && !answered.MustPing() {
					t.Fatalf("no room after the last pong: %+v", answered)
				}
			}
		}
	})
}
