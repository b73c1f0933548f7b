package main

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"time"
)

const (
	confirmTime = 5 * time.Second // that an app has for its receipt
	minBackoff  = 2 * time.Second
	maxBackoff  = 10 * time.Minute
)

// notification is what the app's service worker shows.
type notification struct {
	Title string `json:"title"`
	Body  string `json:"body"`
	URL   string `json:"url"` // which a click opens
}

// A push is a notification that a device should get now.
type push struct {
	device       device
	comment      comment
	notification notification
	progress     progress
}

// due decides who is told what. A device gets only the newest unseen comment of a ticket, since a
// click opens them all. Nothing is decided in advance, so a retry also sees who has lost access.
func (t *tables) due(now time.Time) (pushes []push) {
	for id, thread := range t.comments {
		ticket := t.tickets[strconv.Itoa(id)]
		user := ticket.Assignee
		_, isMember := t.members[user+"/"+ticket.Team]
		c, exists := newestFor(user, thread, now)
		if !isMember || !exists || c.ID <= t.receipts[user+"/"+strconv.Itoa(id)].Comment {
			continue
		}
		for _, d := range t.devices[user] {
			p := t.pushed[d.key]
			if c.ID <= p.Comments[id] || c.Created.Before(d.registered) || now.Before(p.NotBefore) {
				continue
			}
			p.Comments = maps.Clone(p.Comments) // another goroutine sends the push
			pushes = append(pushes, push{device: d, comment: c, progress: p, notification: notification{
				// A push message is small, so the texts are cut.
				Title: fmt.Sprintf("#%d %.80s", id, ticket.Title),
				Body:  fmt.Sprintf("%.30s: %.150s", c.Author, c.Text),
				URL:   fmt.Sprintf("/?as=%s#%d", url.QueryEscape(user), id),
			}})
		}
	}
	return pushes
}

// newestFor returns the newest comment by somebody else that the user's app has had time to confirm.
func newestFor(user string, thread []comment, now time.Time) (comment, bool) {
	for _, c := range slices.Backward(thread) {
		if c.Author != user && now.Sub(c.written) >= confirmTime {
			return c, true
		}
	}
	return comment{}, false
}

// progress is a device's row in the topic pushed. With it, a restart repeats no push and ends no wait.
type progress struct {
	Comments  map[int]int `json:"comments,omitempty"` // the last one that was pushed, by ticket
	Failures  int         `json:"failures,omitempty"` // since the last success
	NotBefore time.Time   `json:"notBefore,omitzero"`
}

func (p progress) succeeded(c comment) progress {
	comments := map[int]int{}
	maps.Copy(comments, p.Comments)
	comments[c.Ticket] = c.ID
	return progress{Comments: comments}
}

func (p progress) failed(now time.Time, retryAfter time.Duration) progress {
	backoff := min(minBackoff<<min(p.Failures, 10), maxBackoff)
	p.NotBefore = now.Add(max(backoff, min(retryAfter, maxAge)))
	p.Failures++
	return p
}
