package httpapi

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/tidewire/tidewire/wsedge/internal/vectortext"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// setLast decodes last and before of GET /history, after all other parameters. With before, the op gets that vector as
// Resume, and the page's size as Last.
func setLast(op *protocol.Op, q url.Values, limit int) (err error) {
	if len(q["last"]) > 1 || len(q["before"]) > 1 {
		return protocol.BadRequest("last and before may each occur once: send only the Tidewire-Before of the last response")
	}
	if q.Has("before") && (op.Resumed || q.Get("since") != "") {
		return protocol.BadRequest("before reads backwards, and since and resume read forwards: send only one of them")
	}
	err = op.SetLast(q.Get("last"))
	if op.Last > 0 && q.Has("limit") {
		op.Warnings.Add("limit was ignored, because last says how many records to return: leave out one of them.")
	}
	if err != nil || !q.Has("before") {
		return err
	}
	if op.Last == 0 {
		op.Last = limit
	}
	if op.Last < 1 || op.Last > protocol.MaxLast {
		return protocol.BadRequest("with before, limit must be a number from 1 to " + strconv.Itoa(protocol.MaxLast) + ": for more, send Tidewire-Before as before")
	}
	if err := op.CheckOneKey("before"); err != nil {
		return err
	}
	op.Resume, err = vectortext.DecodeBefore(q.Get("before"))
	op.Resumed = true
	return err
}

// openLastPage finds the records of GET /history with last or before.
func (a *API) openLastPage(ctx context.Context, h *records, op *protocol.Op) error {
	if err := a.countAsSubscription(h); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rights.WithUser(ctx, h.user), timedHistoryTimeout)
	defer cancel()
	page, oe := a.Records.LastPage(ctx, op)
	if oe != nil {
		return oe
	}
	h.last, h.vector, h.warnings = page, page.At, op.Warnings
	return a.buffer(h, page.Frames)
}

// setLastPage says how to go on after a response to last or before. For other responses, page is nil.
func setLastPage(head http.Header, page *protocol.LastPage) {
	if page == nil {
		return
	}
	head.Set("Tidewire-Before", string(native.AppendVector(nil, page.Before)))
	head.Set("Tidewire-More", strconv.FormatBool(page.More))
	if page.Limited != "" {
		head.Set("Tidewire-Last-Limited", page.Limited)
	}
}
