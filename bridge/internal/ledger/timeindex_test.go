package ledger

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestTimeIndexSamplesOlderTimestampsAfterAReset(t *testing.T) {
	var l Ledger
	var x TimeIndex
	read := func(timestamp int64) {
		from := l.Next()
		records := []port.Record{{Offset: from, Timestamp: timestamp}}
		l.Batch(1, BatchOp{From: from, Next: from + 1, Records: records})
		x.Add(&l, from, records, time.Now())
	}
	l.Start(1, StartOp{})
	read(1000)
	read(9000)
	l.Reset(1, ResetOp{Expect: 2, First: 1, Reason: port.ReasonTruncated})
	read(2000)
	samples := x.Samples(&l)
	if len(samples) != 2 || samples[0].Timestamp != 1000 || samples[1].Timestamp != 2000 {
		t.Errorf("the samples are %+v, want both records that the log has", samples)
	}
}
