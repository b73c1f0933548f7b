package flow

import (
	"math/rand/v2"
	"testing"
)

// FuzzWindow lets a client answer pings late, merged, twice or with other payloads. Whatever it has done, the answer
// to the last ping must let records flow again.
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
		for ; len(script) >= PayloadSize; script = script[2:] {
			n := int(script[1])
			ping := pings[max(0, len(pings)-1-n%5)]
			switch script[0] % 8 {
			case 0:
				now += int64(n * n / 10)
			case 1:
				w.Pong(ping, now)
			case 2:
				w.Pong(append(ping[:n%9:n%9], script[:PayloadSize-n%9]...), now)
			case 3:
				w.Received(n*n, now)
			default:
				if w.Room(now) > 0 {
					w.Sent(n * n)
				}
			}
			if w.ShouldPing(now) {
				pings = append(pings, w.AppendPing(nil, now))
			}
			if w.acked > w.pinged || w.pinged > w.sent || w.size < minSize || w.size > maxSize {
				t.Fatalf("%+v", w)
			}
			if answered := w; w.Room(now) == 0 {
				answered.Pong(pings[len(pings)-1], now)
				if answered.Room(now) == 0 {
					t.Fatalf("no room after the last pong: %+v", answered)
				}
			}
		}
	})
}
