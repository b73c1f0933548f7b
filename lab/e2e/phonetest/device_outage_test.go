package phonetest

import (
	"fmt"
	"testing"
)

// webhookOutage lets the permissions of twelve lists run out while the webhook fails. Once they were
// emptied for good, with their stored copies.
func webhookOutage(t *testing.T, h *handset) {
	s := h.newShop("rows")
	var lists []string // their subjects are their names
	for i := range 12 {
		lists = append(lists, h.subject("rows", fmt.Sprint(i, "/*")))
	}
	addToEach := func(key string) {
		from := len(s.written)
		for i := range lists {
			s.record(fmt.Sprint(h.id, "/", i, "/", key), "open")
		}
		s.producer.Produce(s.written[from:]...)
	}
	start := func() {
		h.start()
		for _, list := range lists {
			h.tell("list", list, list, nil)
		}
	}
	allLive := func() {
		h.undecided.Store(false)
		for _, list := range lists {
			h.shows(list, s.orders.under(list).differ)
		}
	}
	allKept := func() {
		h.undecided.Store(true)
		for _, list := range lists {
			h.until("to show why "+list+" is not live", func() bool {
				now := h.latest(list, "snapshot").Fields
				return now["live"] == false && now["error"] != nil
			})
			h.showsStored(list, s.orders.under(list))
		}
	}

	addToEach("before")
	start()
	note := h.subject("notes", "a")
	h.tell("sub", "notes", note, nil)
	h.await("notes", "live")
	allLive()

	allKept()
	addToEach("meanwhile")
	h.do("pub", "note", note, object{"data": "written during the outage"})
	allLive()
	h.await("note", "acked")
	h.await("notes", "msg")

	allKept()
	h.do("pause", "", "", nil)
	h.kill()
	start()
	allKept()
	addToEach("after a restart")
	allLive()
}
