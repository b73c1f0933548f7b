package ledger

import (
	"encoding/hex"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

var keysTP = port.TopicPartition{Topic: "orders", Partition: 3}

// ledgerWithMid returns a ledger whose window has one message id.
func ledgerWithMid(topic byte, mid string, offset port.Offset, key KeyHash) *Ledger {
	l := &Ledger{topic: port.TopicID{topic}}
	l.mids.Add(MidEntry{Key: KeyOfMid("anna", mid), Offset: offset, RecordKey: key})
	return l
}

func storedKeys() []byte {
	return FinishRecordKeys(ledgerWithMid(1, "m", 7, HashKey([]byte("42"))).AppendRecordKeys(nil, keysTP))
}

func restoredKey(l *Ledger, b []byte) KeyHash {
	RestoreRecordKeys(map[port.TopicPartition]*Ledger{keysTP: l}, b)
	return l.mids.ring[0].RecordKey
}

// Later releases must read these bytes, and hash a key in the same way.
func TestFormatOfRecordKeys(t *testing.T) {
	const want = "01066f7264657273030100000000000000000000000000000001" + // format, partition, topic id, count
		"585440cebdf7de74ae6fee74712c8f170e" + "e3b0c44298fc1c1473475cb40a568e8d" + "13fe7ba3" // id and offset, key, CRC
	if got := hex.EncodeToString(storedKeys()); got != want {
		t.Errorf("got %s", got)
	}
	if b := FinishRecordKeys(ledgerWithMid(1, "m", 7, KeyHash{}).AppendRecordKeys(nil, keysTP)); b != nil {
		t.Errorf("a ledger without known keys has %x", b)
	}
}

func TestRecordKeyIsRestoredOnlyForItsOwnRecord(t *testing.T) {
	if got := restoredKey(ledgerWithMid(1, "m", 7, KeyHash{}), storedKeys()); got != HashKey([]byte("42")) {
		t.Errorf("the key is %v", got)
	}
	for name, l := range map[string]*Ledger{
		"topic": ledgerWithMid(2, "m", 7, KeyHash{}), "id": ledgerWithMid(1, "n", 7, KeyHash{}), "offset": ledgerWithMid(1, "m", 8, KeyHash{}),
	} {
		if restoredKey(l, storedKeys()).IsKnown() {
			t.Errorf("a record with another %s has got the key", name)
		}
	}
	for i := range storedKeys() {
		damaged := storedKeys()
		damaged[i] ^= 4
		for _, b := range [][]byte{damaged, storedKeys()[:i]} {
			if restoredKey(ledgerWithMid(1, "m", 7, KeyHash{}), b).IsKnown() {
				t.Errorf("%x is used", b)
			}
		}
	}
}

func FuzzRecordKeys(f *testing.F) {
	f.Add(storedKeys()[:len(storedKeys())-4])
	f.Fuzz(func(t *testing.T, b []byte) {
		l := ledgerWithMid(1, "m", 7, KeyHash{})
		restoredKey(l, FinishRecordKeys(b))
		if e, ok := l.FindMid(KeyOfMid("anna", "m")); !ok || e.Offset != 7 || len(l.mids.ring) != 1 {
			t.Errorf("the window is now %v", l.mids.ring)
		}
	})
}
