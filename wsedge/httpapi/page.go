package httpapi

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// current returns the state that a query asks for: a page, or all of it. The error is a
// *protocol.Error.
func (a *API) current(ctx context.Context, subject *protocol.Subject, wants *filter.Filter, q url.Values) (*protocol.CurrentState, error) {
	for _, name := range [...]string{"limit", "order", "after"} {
		if len(q[name]) > 1 {
			return nil, protocol.BadRequest(name + " occurs twice")
		}
	}
	page, err := protocol.ParsePage(q.Get("limit"), q.Get("order"), q.Get("after"))
	if err != nil {
		return nil, err
	}
	var now *protocol.CurrentState
	var oe *protocol.Error
	if page.Limit > 0 {
		now, oe = a.Records.Page(ctx, subject, wants, page)
	} else {
		now, oe = a.Records.Current(ctx, subject, wants)
	}
	if oe != nil {
		return nil, oe
	}
	return now, nil
}

func setPageEnd(h http.Header, end protocol.PageEnd) {
	if end.Next != "" {
		h.Set("Tidewire-Next", end.Next)
	}
	if end.Counted {
		h.Set("Tidewire-Total", strconv.Itoa(end.Total))
	}
}
