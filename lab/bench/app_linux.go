package bench

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"time"
)

// An appClient is a client of a crowd that opens a list, catches up on the records of a key, and holds a key. It sends its ops
// together, and is back when all have succeeded. Wrong data fails the run. Only its thread uses it.
type appClient struct {
	number int
	ops    []appOp // the id of an op is its index plus one
}

const (
	appRows      = 10
	appRecords   = 5
	appValueSize = 290
	appSince     = "24h"
)

// appTopics are the topics of a crowd of apps. Without Inbox, they only open their lists.
type appTopics struct{ Lists, Inbox, Presence string }

// An appOp is an op, with what has come for it since it was last sent.
type appOp struct {
	op, subject string
	fields      string   // the rest of its JSON
	records     []string // the subject of each record that must come
	isOrdered   bool     // the records must come in that order

	got    uint // a bit for each record
	isDone bool
}

func appKey(client int) string         { return keyName(firstCrowdKey + client) }
func appRowKey(client, row int) string { return appKey(client) + "/" + strconv.Itoa(row) }

// appendAppValue appends a client's nth value, which has the client's number in place of a time.
func appendAppValue(dst []byte, client, n int) []byte {
	const nineteenDigits = 1e18 // JSON allows no leading zeros.
	return appendValue(dst, nineteenDigits+int64(client), uint64(n), appValueSize)
}

func (t *appTopics) newApp(number int) *appClient {
	list := appOp{op: "sub", subject: "/" + t.Lists + "/" + appKey(number) + "/*", fields: `"state":true`}
	for row := range appRows {
		list.records = append(list.records, "/"+t.Lists+"/"+appRowKey(number, row))
	}
	if t.Inbox == "" {
		return &appClient{number, []appOp{list}}
	}
	inbox := appOp{op: "sub", subject: "/" + t.Inbox + "/" + appKey(number), fields: `"since":"` + appSince + `"`, isOrdered: true}
	inbox.records = slices.Repeat([]string{inbox.subject}, appRecords)
	hold := appOp{op: "hold", subject: "/" + t.Presence + "/" + appKey(number), fields: `"data":{"viewing":7}`}
	return &appClient{number, []appOp{list, inbox, hold}}
}

// permissions returns the claim of a token that allows only the app's ops.
func (a *appClient) permissions() map[string][]string {
	claim := map[string][]string{}
	for _, o := range a.ops {
		permission := "sub"
		if o.op == "hold" {
			permission = "pub"
		}
		claim[permission] = append(claim[permission], o.subject)
	}
	return claim
}

// record checks a msg frame.
func (a *appClient) record(frame []byte) error {
	_, rest, _ := bytes.Cut(frame, subjectMark)
	subject, _, _ := bytes.Cut(rest, []byte(`"`))
	_, value, _ := bytes.Cut(rest, dataMark)
	_, n, _, _, _ := nextStamp(value) // A value without a stamp fails the comparison.
	var want [appValueSize]byte
	isRight := bytes.HasPrefix(value, appendAppValue(want[:0], a.number, int(n)))
	for i := range a.ops {
		o := &a.ops[i]
		if !isRight || n >= uint64(len(o.records)) || o.records[n] != string(subject) {
			continue
		}
		if o.got&(1<<n) != 0 || o.isOrdered && o.got != 1<<n-1 {
			return fmt.Errorf("record %d of %s came twice or out of order", n, o.subject)
		}
		o.got |= 1 << n
		return nil
	}
	return fmt.Errorf("client %d got a wrong record: %.200s", a.number, frame)
}

// answer checks any other frame. If retry is not zero, the op with that index must be sent again after this time.
func (a *appClient) answer(frame []byte) (index int, retry time.Duration, err error) {
	var m struct {
		Op, Subject string
		ID          int
		RetryMs     int64 `json:"retry_ms"`
	}
	if err := json.Unmarshal(frame, &m); err != nil {
		return 0, 0, fmt.Errorf("the server sent invalid JSON: %w", err)
	}
	index = m.ID - 1
	if m.ID == 0 {
		index = slices.IndexFunc(a.ops, func(o appOp) bool { return o.subject == m.Subject })
	}
	if index < 0 || index >= len(a.ops) {
		return 0, 0, nil // The frame is about the session.
	}
	o := &a.ops[index]
	switch m.Op {
	case "live", "held":
		if got := bits.OnesCount(o.got); got != len(o.records) {
			return 0, 0, fmt.Errorf("%s was live after %d of %d records", o.subject, got, len(o.records))
		}
		o.isDone = true
	case "error", "unsubbed", "unheld", "gap":
		if m.RetryMs <= 0 {
			return 0, 0, fmt.Errorf("%s %s failed: %s", o.op, o.subject, frame)
		}
		o.isDone = false
		return index, time.Duration(m.RetryMs) * time.Millisecond, nil
	}
	return 0, 0, nil
}

func (a *appClient) isBack() bool {
	return !slices.ContainsFunc(a.ops, func(o appOp) bool { return !o.isDone })
}

// sendAppOp sends an op from its beginning.
func (t *thread) sendAppOp(c *conn, index int) {
	o := &c.app.ops[index]
	o.got, o.isDone = 0, false
	t.sendText(c, fmt.Appendf(nil, `{"op":%q,"id":%d,"subject":%q,%s}`, o.op, index+1, o.subject, o.fields))
}

// appFrame handles a text frame for an app. As clients/js does, it retries a refused op after retry_ms, on the same connection.
func (t *thread) appFrame(c *conn, frame []byte) error {
	if bytes.HasPrefix(frame, msgPrefix) {
		return c.app.record(frame)
	}
	index, retry, err := c.app.answer(frame)
	if retry > 0 {
		t.count.refused++
		attempt := c.attempts
		again := func() {
			if c.attempts == attempt && c.fd >= 0 { // A new connection has sent all ops.
				t.sendAppOp(c, index)
			}
		}
		time.AfterFunc(retry, func() { t.post(again) })
	}
	if c.state == stateOpening && c.app.isBack() {
		t.opened(c)
	}
	return err
}
