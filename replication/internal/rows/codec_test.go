package rows

import (
	"bufio"
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

func readerOf(b []byte) *reader { return new(newReader(bufio.NewReader(bytes.NewReader(b)))) }

var twoWants = []bridge.RowsWanted{
	{Partition: 3, Head: bridge.Position{Epoch: 7, Seqno: 1 << 40}, Offsets: []bridge.Offset{0, 300}},
	{Offsets: []bridge.Offset{1 << 62}},
}

// What can be read is written so that it reads the same.
func FuzzRequest(f *testing.F) {
	f.Add(appendRequest(nil, request{"orders", 1000, twoWants}))
	f.Fuzz(func(t *testing.T, b []byte) {
		q, err := readerOf(b).request()
		if err != nil {
			return
		}
		if again, err := readerOf(appendRequest(nil, q)).request(); err != nil || !reflect.DeepEqual(again, q) {
			t.Fatalf("%+v became %+v, %v", q, again, err)
		}
	})
}

func FuzzAnswer(f *testing.F) {
	f.Add(newAnswer([]bridge.RowsFound{{Looked: 2, Rows: []byte("rows")}, {}}, nil))
	f.Add(newAnswer(nil, bridge.ErrNoCopy))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := readerOf(b)
		found, refused := r.answer(twoWants)
		if r.Err != nil {
			if found != nil || refused != r.Err {
				t.Fatalf("after %v: %+v, %v", r.Err, found, refused)
			}
			return
		}
		again, err := readerOf(newAnswer(clone(found), refused)).answer(twoWants)
		if !reflect.DeepEqual(again, found) || !reflect.DeepEqual(err, refused) {
			t.Fatalf("%+v, %v became %+v, %v", found, refused, again, err)
		}
	})
}

func clone(found []bridge.RowsFound) (all []bridge.RowsFound) {
	for _, f := range found {
		all = append(all, bridge.RowsFound{Looked: f.Looked, Rows: bytes.Clone(f.Rows)})
	}
	return all
}

func TestLimitsAndCuts(t *testing.T) {
	for name, b := range map[string][]byte{
		"long topic":   appendNumbers(nil, maxText+1),
		"many wants":   appendNumbers(nil, 0, 0, maxNumbers+1),
		"many offsets": appendNumbers(nil, 0, 0, 1, 0, 0, 0, maxNumbers),
	} {
		if _, err := readerOf(b).request(); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, b := range map[string][]byte{
		"unknown kind":    {failed + 1},
		"looked too far":  {answered, 3},
		"large, together": appendNumbers(nil, answered, 1, maxRows, 1, 1),
	} {
		if _, err := readerOf(b).answer(twoWants); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, whole := range [][]byte{newAnswer([]bridge.RowsFound{{Looked: 2, Rows: []byte("rows")}, {}}, nil), newAnswer(nil, errors.New("no"))} {
		for n := range whole {
			r := readerOf(whole[:n])
			if _, err := r.answer(twoWants); err == nil || r.Err == nil {
				t.Errorf("%q counts as an answer", whole[:n])
			}
		}
	}
}
