package bench

import (
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// The time is virtual. A sleep for each request would deliver the second request after 6 ms, and the fourth after 14.
func TestDelayLineOverlapsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		node, proxy := net.Pipe()
		line := newDelayLine(proxy, func(d time.Duration) error {
			time.Sleep(d)
			return nil
		})
		began := time.Now()
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { line.receive(t.Context(), 2*ms) })
		running.Go(func() {
			for i, at := range []time.Duration{0, 1 * ms, 10 * ms, 11 * ms} {
				time.Sleep(at - time.Since(began))
				_, _ = node.Write([]byte{'a' + byte(i), '.'}) // The reader notices what is missing.
			}
			_ = node.Close()
		})
		var got []byte
		var arrivals []time.Duration
		one := make([]byte, 1)
		_, err := line.Read(one)
		for ; err == nil; _, err = line.Read(one) {
			got, arrivals = append(got, one[0]), append(arrivals, time.Since(began))
		}
		// The first two requests also wait for TCP's handshake, and the last one outlasts its connection.
		want := []time.Duration{4 * ms, 4 * ms, 4 * ms, 4 * ms, 12 * ms, 12 * ms, 13 * ms, 13 * ms}
		if err != io.EOF || string(got) != "a.b.c.d." || !slices.Equal(arrivals, want) {
			t.Errorf("got %q after %v, and then %v", got, arrivals, err)
		}
	})
}
