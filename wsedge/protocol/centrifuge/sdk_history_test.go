package centrifuge_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol/centrifuge"
)

var roomyCache = cache.Config{Budget: 256 << 20}

// pager returns a client that takes pages of 8 MiB, and no byte more.
func pager(e *edgetest.Edge, binary bool) *edgetest.SDKClient {
	c := e.Connected(binary)
	c.WS.SetReadLimit(8 << 20)
	return c
}

func numbered(i, size int) []byte { return fmt.Appendf(nil, `"%d %s"`, i, strings.Repeat("x", size)) }

func putNumbered(e *edgetest.Edge, records, size int) {
	for i := range records {
		e.Node.Put("one", 0, []byte("k"), numbered(i, size))
	}
}

// wantPage checks that a page has exactly the records from first to last, in that order.
func wantPage(t *testing.T, r *cf.Reply, first, last, size int) {
	t.Helper()
	step := 1
	if last < first {
		step = -1
	}
	pubs := r.History.GetPublications()
	if len(pubs) != (last-first)*step+1 {
		t.Fatalf("want records %d to %d, got %d and the error %v", first, last, len(pubs), r.Error)
	}
	for i, pub := range pubs {
		if !bytes.Equal(pub.Data, numbered(first+i*step, size)) {
			t.Fatalf("record %d came as %.20q", first+i*step, pub.Data)
		}
	}
}

func since(page *cf.HistoryResult) string {
	return fmt.Sprintf(`,"since":{"epoch":%q,"offset":%d}`, page.Epoch, page.Publications[len(page.Publications)-1].Offset)
}

// Apps take a short page for the last one. So a page has all that was asked for, or is an error that no SDK retries.
func TestSDKHistoryPageIsWholeOrRefused(t *testing.T) {
	for name, binary := range bothEncodings {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				const size, fit = 60_000, 139 // One more record would exceed 8 MiB.
				e := edgetest.New(t, roomyCache, edgetest.ForSDKs)
				putNumbered(e, 150, size)
				c := pager(e, binary)
				ask := func(format string, args ...any) *cf.Reply {
					return c.Call(`"history":{"channel":"/one/k",` + fmt.Sprintf(format, args...) + `}`)
				}
				first := ask(`"limit":30`)
				wantPage(t, first, 0, 29, size)
				wantPage(t, ask(`"limit":30%s`, since(first.History)), 30, 59, size)
				wantPage(t, ask(`"limit":-1%s`, since(first.History)), 30, 149, size)
				wantPage(t, ask(`"limit":%d`, fit), 0, fit-1, size)
				wantPage(t, ask(`"limit":%d,"reverse":true`, fit), 149, 150-fit, size)
				for _, more := range []string{`140`, `140,"reverse":true`, `-1`, `-1,"reverse":true`} {
					r := ask(`"limit":%s`, more)
					if r.History != nil || r.Error.GetCode() != 106 || r.Error.Temporary || !strings.Contains(r.Error.Message, "ask for fewer") {
						t.Errorf("limit %s: %d records and the error %v", more, len(r.History.GetPublications()), r.Error)
					}
				}
				eventuallyHeld(t, e, 0)
			})
		})
	}
}

func eventuallyHeld(t *testing.T, e *edgetest.Edge, want float64) {
	t.Helper()
	for end := time.Now().Add(edgetest.WaitTime); e.Metric("tidewire_pending_bytes", "") != want; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%v bytes are held, want %v", e.Metric("tidewire_pending_bytes", ""), want)
		}
	}
}

// Only its size limits a page, and not the number of its records.
func TestSDKHistoryOfManyRecords(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const records = 10_200
		e := edgetest.New(t, roomyCache, edgetest.ForSDKs)
		putNumbered(e, records, 0)
		for _, binary := range bothEncodings {
			c := pager(e, binary)
			wantPage(t, c.Call(`"history":{"channel":"/one/k","limit":-1}`), 0, records-1, 0)
			wantPage(t, c.Call(`"history":{"channel":"/one/*","limit":10100}`), 0, 10_099, 0)
			wantPage(t, c.Call(`"history":{"channel":"/one/k","limit":10100,"reverse":true}`), records-1, records-10_100, 0)
		}
	})
}

// Clients that ask for large pages and do not read stay within the node's memory, and leave room for small pages.
func TestSDKHistoryPagesShareTheMemory(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const size, memory, large = 60_000, 32 << 20, `"history":{"channel":"/one/k","limit":-1}`
		e := edgetest.New(t, roomyCache, func(c *wsedge.Config) { c.Centrifuge, c.Limits.PendingBytes = true, memory })
		putNumbered(e, 130, size)
		var crowd []*edgetest.SDKClient
		for range 12 {
			c := pager(e, true)
			c.Send(`"history":{"channel":"/one/k","limit":20}`) // This page fills the socket.
			time.Sleep(time.Second)
			crowd = append(crowd, c)
		}
		for _, c := range crowd {
			c.Send(large)
		}
		time.Sleep(time.Second)
		if held := e.Metric("tidewire_pending_bytes", ""); held < memory/2 || held > memory/4*3 {
			t.Errorf("%v bytes are held", held)
		}
		other := pager(e, false)
		wantPage(t, other.Call(`"history":{"channel":"/one/k","limit":15}`), 0, 14, size)
		began := time.Now()
		if r := other.Call(large); !r.Error.GetTemporary() || time.Since(began) >= 5*time.Second {
			t.Errorf("without memory, after %v: %v", time.Since(began), r.Error)
		}
		// A page that waits gets the memory of those that have been read.
		other.Send(large)
		served := 0
		for _, c := range crowd {
			wantPage(t, c.Next(), 0, 19, size)
			if r := c.Next(); !r.Error.GetTemporary() {
				wantPage(t, r, 0, 129, size)
				served++
			}
		}
		wantPage(t, other.Next(), 0, 129, size)
		if served != 3 {
			t.Errorf("%d of the crowd were served", served)
		}
		eventuallyHeld(t, e, 0)
	})
}

// A record that no subscription could carry comes without its value, so that every SDK can take a page of one record.
func TestSDKHistoryOfLargeRecords(t *testing.T) {
	e := edgetest.New(t, roomyCache, edgetest.ForSDKs)
	sizes := []int{10, centrifuge.MaxFrame + 100, centrifuge.MaxFrame - 1000, 9 << 20, 10}
	for i, size := range sizes {
		e.Node.Put("one", 0, []byte("k"), numbered(i, size))
	}
	for name, binary := range bothEncodings {
		c, from := e.Connected(binary), ""
		all := pager(e, binary).Call(`"history":{"channel":"/one/k","limit":-1}`).History.GetPublications()
		if len(all) != len(sizes) {
			t.Fatalf("%s: %d records", name, len(all))
		}
		for i, size := range sizes {
			page := c.Call(`"history":{"channel":"/one/k","limit":1` + from + `}`).History
			from = since(page)
			for _, pub := range []*cf.Publication{page.Publications[0], all[i]} {
				isDropped := pub.Tags["tidewire-too-large"] == "true"
				if isDropped != (size > centrifuge.MaxFrame) || !isDropped && !bytes.Equal(pub.Data, numbered(i, size)) {
					t.Errorf("%s: record %d came as %.20q %v", name, i, pub.Data, pub.Tags)
				}
			}
		}
	}
}

// The last offset of a page from several partitions may, by chance, be that of a new record in the first partition.
// The next page must not continue from there, because it would skip the rest of the history.
func TestSDKHistoryOfSeveralPartitionsIsNotSkipped(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true})
	put := func(partition int32, records int) {
		for i := range records {
			e.Node.PutRecord("scattered", partition, bridge.Record{Timestamp: int64(i), Key: []byte("k"), Value: edgetest.Value(i)})
		}
	}
	put(0, 1)
	put(1, 10)
	c := e.Connected(false)
	page := c.Call(`"history":{"channel":"/scattered/k","limit":4}`).History
	put(0, 3)
	if r := c.Call(`"history":{"channel":"/scattered/k","limit":4` + since(page) + `}`); r.Error.GetCode() != 112 {
		t.Errorf("the next page: %v", r)
	}
	if _, recovered := c.Subscribe("/scattered/k", &edgetest.SDKPlace{Epoch: page.Epoch, Offset: page.Offset}); !recovered {
		t.Error("a subscription does not continue from the position of the page")
	}
}

// The search for the newest records that fit a filter has a limit. A client is told if that may have cost it records.
func TestSDKIsToldOfAShortHistoryWithAFilter(t *testing.T) {
	e := edgetest.New(t, roomyCache, edgetest.ForSDKs)
	for i := range 10_100 {
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(i))
	}
	for n, isShort := range map[int]bool{5: true, 10_000: false} {
		filter := fmt.Sprintf(`{"key":"value.n","cmp":"eq","val":"%d"}`, n)
		r := e.Connected(false).Call(`"subscribe":{"channel":"/one/k","data":{"history":1},"tf":` + filter + `}`)
		resp, _ := e.Get(fmt.Sprintf("/history?subject=/one/k&limit=1&filter=n%%3D%d", n))
		for _, said := range []string{string(r.Subscribe.Data), resp.Header.Get("Tidewire-Warning")} {
			if strings.Contains(said, "may lack older records") != isShort {
				t.Errorf("record %d: %q", n, said)
			}
		}
	}
}

// A model's tokens keep their spaces in both encodings, in a subscription and in a history.
func TestSDKTextThatBeginsWithWhiteSpace(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	for binary, want := range map[bool]string{false: `" 12"`, true: ` 12`} {
		c := e.Connected(binary)
		c.Subscribe("/one/k", nil)
		e.Node.Put("one", 0, []byte("k"), []byte(" 12"))
		live := c.Next().Push.GetPub().GetData()
		past := c.Call(`"history":{"channel":"/one/k","limit":1}`).History.Publications[0].Data
		if string(live) != want || string(past) != want {
			t.Errorf("got %q and %q, want %q", live, past, want)
		}
	}
}
