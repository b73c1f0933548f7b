package httpapi

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// timedHistoryTimeout limits how long a history is read from Kafka. Many proxies wait 30 seconds for a response.
const timedHistoryTimeout = 25 * time.Second

// openHistorySince finds the records of GET /history with since or resume. A client that names no limit expects all records, and
// may not look at headers. So it gets all of them or an error.
func (a *API) openHistorySince(ctx context.Context, h *records, op *protocol.Op, view bridge.TopicView, limit int, hasLimit bool) error {
	if err := a.countAsSubscription(h); err != nil {
		return err
	}
	if !hasLimit {
		limit = maxHistoryLimit
	}
	ctx, cancel := context.WithTimeout(rights.WithUser(ctx, h.user), timedHistoryTimeout)
	defer cancel()
	found, oe := a.Records.HistorySince(ctx, op, view, limit)
	if oe != nil {
		return oe
	}
	count := strconv.Itoa(len(found.Frames))
	// A client that pages has shown that it reads the headers, so its page may be shorter than its limit.
	if found.More && (!hasLimit || len(found.Frames) < limit && !op.Resumed) {
		return &protocol.Error{Code: protocol.CodeLimit, Message: "there are more records than fit into a response: " +
			"use /sse with the same since to get all, a later since, or limit=" + count + " to get the oldest"}
	}
	if found.More && !op.Resumed {
		op.Warnings.Add("These are only the oldest " + count + " records since that time: leave out limit, or send Tidewire-Vector as resume to get the next.")
	}
	h.timed, h.vector, h.warnings = found, found.At, op.Warnings
	return a.buffer(h, found.Frames)
}

// countAsSubscription is for a history that may be read from Kafka, which costs what a subscription from there costs.
func (a *API) countAsSubscription(h *records) error {
	users := a.Publisher.Users
	oe := users.AllowSubscriptions(h.user, users.Quota(h.by), 1)
	if oe != nil {
		return oe
	}
	h.subscribed = true
	return nil
}

// buffer keeps the frames of a response until they are sent.
func (a *API) buffer(h *records, frames [][]byte) error {
	var size int64
	for _, frame := range frames {
		size += int64(len(frame))
	}
	if !a.buffered.Take(h.user, size, a.Limits.PendingBytes) {
		a.Limits.Reached(limits.PendingBytes)
		return &protocol.Error{Code: protocol.CodeUnavailable, Message: "too many histories are being sent by this node, to this user or to all; try again", Retry: time.Second}
	}
	h.buffered = size
	h.each = func(emit func([]byte) error) error {
		for _, frame := range frames {
			err := emit(frame)
			if err != nil {
				return err
			}
		}
		return nil
	}
	return nil
}

// setReach says how complete a history with since or resume is. For other responses, history is nil.
func setReach(head http.Header, history *protocol.TimedHistory) {
	if history == nil {
		return
	}
	if history.Reach.IsSet {
		head.Set("Tidewire-Since", strconv.FormatInt(history.Reach.Complete, 10))
	}
	if history.Reach.Limited != "" {
		head.Set("Tidewire-Since-Limited", history.Reach.Limited)
	}
	if history.More {
		head.Set("Tidewire-More", "true")
	}
}
