package tidewire

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// A pageLoad is a request for a page that is under way.
type pageLoad struct {
	want  want
	after string
	asked Vector // the page must not be older
	token string
	// changes has the newest record of each key and partition since the request. Client.mu guards it.
	changes map[string]newest
	// isDone means that this or another load has added the page, with records. Client.mu guards it.
	isDone bool
}

type page struct {
	records []*Record
	next    string // empty after the last page
}

// fetchPage asks the connection's node for a page. An *Error with Retry says to ask again.
func (n *conn) fetchPage(ctx context.Context, load *pageLoad) (page, error) {
	records, header, err := n.getRecords(ctx, "state", load.query(), load.token)
	if err != nil {
		return page{}, err
	}
	at, err := ParseVector(header.Get("Tidewire-Vector"))
	if err != nil {
		return page{}, fmt.Errorf("header Tidewire-Vector: %w", err)
	}
	for _, asked := range load.asked {
		if has, _ := at.At(asked.Partition); asked.After(has) {
			return page{}, &Error{Code: CodeUnavailable, Message: "the node may not know a deletion yet", Retry: 250 * time.Millisecond}
		}
	}
	return page{records: records, next: header.Get("Tidewire-Next")}, nil
}

func (l *pageLoad) query() url.Values {
	pages := l.want.pages
	query := url.Values{"subject": {pages.subject}, "limit": {strconv.Itoa(pages.limit)}, "order": {string(pages.order)}, "after": {l.after}}
	if l.want.filter != "" {
		query.Set("filter", l.want.filter)
	}
	return query
}

// getRecords sends a GET to a route beside the address of the connection, and gives up when that connection ends.
func (n *conn) getRecords(ctx context.Context, route string, query url.Values, token string) ([]*Record, http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http"+strings.TrimPrefix(n.addr, "ws"), nil)
	if err != nil {
		return nil, nil, err
	}
	req.URL = req.URL.ResolveReference(&url.URL{Path: route, RawQuery: query.Encode()})
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := n.c.http.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body := json.NewDecoder(io.LimitReader(resp.Body, max(n.c.cfg.MaxMessageBytes, 64<<20)))
	if resp.StatusCode != http.StatusOK {
		var a answer
		if body.Decode(&a) != nil || a.Op != "error" {
			return nil, nil, fmt.Errorf("answered with HTTP %d: does a proxy pass on /%s?", resp.StatusCode, route)
		}
		return nil, nil, a.err()
	}
	var frames []json.RawMessage
	err = body.Decode(&frames)
	if err != nil {
		return nil, nil, err
	}
	records := make([]*Record, len(frames))
	for i, frame := range frames {
		records[i], err = decodeRecord(frame)
		if err != nil {
			return nil, nil, err
		}
	}
	return records, resp.Header, nil
}
