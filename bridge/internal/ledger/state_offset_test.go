package ledger

import (
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestStateOffsetNeverNamesAnotherRecord(t *testing.T) {
	// The cluster started at offset 10, and Kafka truncated the log from 20 to 15.
	l := &Ledger{epochs: EpochList{{Epoch: 1, First: 10, End: 20}, {Epoch: 3, First: 15, End: 30}}}
	const unknown = -1
	for at, want := range map[port.Position]port.Offset{
		{}: unknown, {Seqno: 1}: 0, {Seqno: 10}: 9, {Seqno: 11}: unknown,
		{Epoch: 1, Seqno: 5}: 14, {Epoch: 1, Seqno: 6}: unknown, {Epoch: 2, Seqno: 1}: unknown,
		{Epoch: 3, Seqno: 1}: 15, {Epoch: 3, Seqno: 16}: unknown,
	} {
		got, ok := l.StateOffset(at)
		if ok != (want != unknown) || ok && got != want {
			t.Errorf("%v: offset %d, %t, want %d", at, got, ok, want)
		}
	}
}
