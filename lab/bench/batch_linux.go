package bench

import (
	"context"
	"io"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// A batch ends when nothing has come for this long.
	batchSilence = 10 * time.Millisecond
	// The buffer holds this many reads of up to batchPacketSize, which is more than the longest pause needs.
	batchPackets, batchPacketSize = 8192, 1500
)

// A batchReader reads until nothing comes, and then pauses. Pings wait for the end of the pause too.
// It has a large buffer of its own, because the kernel's default would limit each batch to about
// 100 KB, and then all servers would fall behind alike.
type batchReader struct {
	ctx     context.Context
	pause   time.Duration
	packets chan []byte
}

// fill copies the connection into the buffer until one of them ends.
func (r *batchReader) fill(in io.Reader) {
	defer close(r.packets)
	for {
		packet := make([]byte, batchPacketSize)
		n, err := in.Read(packet)
		if err != nil {
			return
		}
		select {
		case r.packets <- packet[:n]:
		case <-r.ctx.Done():
			return
		}
	}
}

// Read needs a buffer of at least batchPacketSize. It returns no bytes after a pause.
func (r *batchReader) Read(buffer []byte) (int, error) {
	if len(r.packets) == 0 {
		time.Sleep(batchSilence)
	}
	select {
	case packet, isOpen := <-r.packets:
		if !isOpen {
			return 0, io.EOF
		}
		return copy(buffer, packet), nil
	default:
		return 0, mono.Sleep(r.ctx, r.pause)
	}
}
