package timesearch

import (
	"context"

	"github.com/tidewire/tidewire/bridge/port"
)

// maxTailOffsets limits how far readTail looks behind transaction markers, aborted records and removed ones.
const maxTailOffsets = 8192

// A tail is what is known of a log's last record.
type tail struct {
	version logVersion
	// end is an offset from which the log has no record, not even an unreadable one.
	end       port.Offset
	isFound   bool
	timestamp int64 // It is -1 if the record has none, or is not found.
}

// readTail looks for the log's last record, but not before an offset.
func (s *search) readTail(ctx context.Context, from port.Offset) (tail, error) {
	known := s.Cache.tail.Load()
	if known != nil && known.version == s.version() && (known.isFound || known.end <= max(from, s.end-maxTailOffsets)) {
		return *known, nil
	}
	last, to := tail{version: s.version(), timestamp: -1}, s.end
	// The first range has room for a record and the marker of its transaction.
	for length := port.Offset(2); !last.isFound && to > from && length <= maxTailOffsets; length *= 8 {
		begin := max(from, s.end-length)
		err := s.read(ctx, port.ReplayRange{From: begin, To: to}, func(f port.Fetched) bool {
			if f.Unreadable != nil {
				last.end = max(last.end, f.Next)
			}
			if len(f.Records) > 0 {
				r := &f.Records[len(f.Records)-1]
				last.end, last.isFound, last.timestamp = max(last.end, r.Offset+1), true, r.Timestamp
			}
			return true
		})
		if err != nil {
			return last, err
		}
		to = begin
	}
	last.end = max(last.end, to)
	s.Cache.tail.Store(&last)
	return last, nil
}
