package phonetest

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// changeCost measures what a client writes to its store for one change of a long list. Every row
// changes once, so the changes must be folded into the list on the way.
//
// A pause forces each save. So many saves take minutes, so only the first 32 have one change each,
// and the others a 16th of the list. The first kind pays for a save and for merging small layers, the
// second for merging large ones and for the folding; their sum must be within the limit.
// TIDEWIRE_TEST_EACH_CHANGE=1 saves every change by itself.
func changeCost(t *testing.T, h *handset, rows int) {
	const rowBytes, limit = 200, 10_000
	singles := 32
	if os.Getenv("TIDEWIRE_TEST_EACH_CHANGE") != "" {
		singles = rows
	}
	s := h.newShop("long")
	keys := s.random.Perm(rows)
	begin := time.Now().Add(-time.Minute)
	change := func(count int) {
		from := len(s.written)
		for n := from; n < from+count; n++ {
			r := s.record(fmt.Sprint(h.id, "/", keys[n%rows]), strings.Repeat("s", 80))
			r.Timestamp = begin.Add(time.Duration(n) * time.Millisecond) // a brief snapshot has the latest
		}
		s.producer.Produce(s.written[from:]...)
		h.awaitServed(s.written[len(s.written)-1])
	}
	var total, largest float64
	save := func() (size float64) {
		h.shows("long", func(e event) error {
			if e.Fields["count"] != float64(rows) || e.records()[0]["data"].(object)["n"] != float64(len(s.written)-1) {
				return errNotYet
			}
			return nil
		})
		h.tell("pause", "", "", nil)
		h.do("written", "store", "", nil)
		size = h.latest("store", "written").Fields["bytes"].(float64) - total
		total += size
		return size
	}
	average := func(changes, atOnce int) (size float64) {
		for left := changes; left > 0; left -= atOnce {
			change(min(left, atOnce))
			h.tell("resume", "", "", nil)
			saved := save()
			if saved < rowBytes {
				t.Fatalf("a pause has saved only %.0f bytes after a change", saved)
			}
			largest = max(largest, saved)
			size += saved / float64(changes)
		}
		return size
	}

	h.options["nodes"] = h.options["nodes"].([]string)[:1]
	change(rows)
	h.start()
	h.tell("list", "long", h.subject("long", "*"), object{"brief": true})
	save()
	alone := average(singles, 1)
	together := average(rows-singles, rows/16)
	t.Logf("FIGURE %s, %d rows: a change writes %.0f bytes (%.0f in saves of one, %.0f in larger ones); the largest save %.0f",
		h.language, rows, alone+together, alone, together, largest)
	if alone+together >= limit {
		t.Errorf("a change must write less than %d bytes", limit)
	}
	if largest < float64(rows*rowBytes) {
		t.Error("no save has folded the changes into the list")
	}

	h.kill()
	h.flightMode(true)
	h.start()
	h.tell("list", "long", h.subject("long", "*"), nil)
	h.showsStored("long", s.orders)
}

// awaitServed waits until the handset's first node has a record. A client that came earlier would
// get the records before it bit by bit, and save at moments that the test has not chosen.
func (h *handset) awaitServed(r *kafkatest.Record) {
	address := "http://" + h.backend.nodes[0] + "/state?subject=/" + r.Topic + "/" + string(r.Key)
	request, err := http.NewRequestWithContext(h.t.Context(), http.MethodGet, address, nil)
	if err != nil {
		h.t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+token(h.user("anna"), time.Hour, r.Topic))
	request.Close = true
	eventually(h.t, "the node to have "+string(r.Key), func() bool {
		answer, err := (&http.Client{Timeout: waitTime}).Do(request)
		if err != nil {
			return false
		}
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		return err == nil && bytes.Contains(body, r.Value)
	})
}
