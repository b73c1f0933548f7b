package node

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// A startReader is a client of TestStormOfStarts. It follows docs/protocol.md, and drops nothing by itself.
type startReader struct {
	cluster *aCluster
	job     *job
	wires   []*wire // There is one for each node.
	onLive  func()

	subject        string
	options        map[string]any // These are the fields of the sub.
	rows           []string       // These are the rows of the job that the subject has.
	route          string
	node, nextNode int
	delay          time.Duration
	endsAt         string // After the first frame with this op, the reader ends, and resumes on nextNode.

	isAtHome, isPlain, isList, wantsOpen, conflates bool

	vector  [][]uint64
	eventID string
	got     []jobRecord
	last    map[string]int // It has the number of each row's last record, and for a list only the rows that exist.
	log     []string
}

func (r *startReader) String() string {
	return fmt.Sprintf("%s %v over %s on node %d (home: %t) after %v, ends at %q", r.subject, r.options, r.route, r.node, r.isAtHome, r.delay, r.endsAt)
}

// A startSource returns the next frame of a subscription, and ends it.
type startSource struct {
	next func() (*frame, error)
	end  func() error
}

func (r *startReader) run(ctx context.Context) error {
	time.Sleep(r.delay)
	if r.route == "http" {
		if err := r.get(ctx); err != nil {
			return err
		}
	} else if err := r.follow(ctx, r.node, true); err != nil {
		return err
	}
	if !r.hasLastRecords() {
		if err := r.follow(ctx, r.nextNode, false); err != nil {
			return err
		}
	}
	return r.checkRecords()
}

// follow reads a subscription until the reader has the job's last records, or ends on purpose.
func (r *startReader) follow(ctx context.Context, node int, isFirst bool) error {
	open := r.openSocket
	if r.route == "sse" {
		open = r.openStream
	}
	from, err := open(ctx, node)
	if err != nil {
		return err
	}
	for !r.hasLastRecords() {
		f, err := from.next()
		if err != nil {
			return err
		}
		if err := r.apply(f); err != nil {
			return err
		}
		if f.Op == "live" {
			if err := r.checkOwnWrites(isFirst); err != nil {
				return err
			}
			r.onLive()
		}
		if isFirst && f.Op == r.endsAt {
			break
		}
	}
	return from.end()
}

func (r *startReader) openSocket(ctx context.Context, node int) (startSource, error) {
	w, op := r.wires[node], maps.Clone(r.options)
	op["op"], op["subject"] = "sub", r.subject
	if r.vector != nil {
		op["resume"] = r.vector
		delete(op, "history")
	}
	end := func() error {
		_, err := w.ask(ctx, 1, map[string]any{"op": "unsub", "subject": r.subject})
		return err
	}
	return startSource{func() (*frame, error) { return w.next(ctx) }, end}, w.send(ctx, op)
}

func (r *startReader) query() url.Values {
	query := url.Values{"subject": {r.subject}}
	for name, value := range r.options {
		query.Set(name, fmt.Sprint(value))
	}
	return query
}

func (r *startReader) openStream(ctx context.Context, node int) (startSource, error) {
	res, err := source(ctx, r.cluster.addr(node), r.eventID, r.query())
	if err != nil {
		return startSource{}, err
	}
	events := bufio.NewReader(res.Body)
	next := func() (f *frame, err error) {
		event, err := readEvent(events)
		if err != nil {
			return nil, err
		}
		r.eventID = event.id
		return f, json.Unmarshal([]byte(event.data), &f)
	}
	return startSource{next, res.Body.Close}, nil
}

// get reads the start with one request. A subscription continues from its vector.
func (r *startReader) get(ctx context.Context) error {
	path, query := "/history?", r.query()
	if r.isList {
		path = "/state?"
	}
	for _, name := range []string{"history", "state", "conflate_ms"} {
		query.Del(name)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.cluster.addr(r.node)+path+query.Encode(), nil)
	if err != nil {
		return err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	var frames []*frame
	if err != nil || json.Unmarshal(body, &frames) != nil {
		return errors.Join(err, fmt.Errorf("%s: %s", res.Status, body))
	}
	for _, f := range frames {
		if err := r.apply(f); err != nil {
			return err
		}
	}
	r.vector = nil
	r.log = append(r.log, "Tidewire-Vector: "+res.Header.Get("Tidewire-Vector"))
	return errors.Join(json.Unmarshal([]byte(res.Header.Get("Tidewire-Vector")), &r.vector), r.checkOwnWrites(true))
}

func (r *startReader) apply(f *frame) error {
	r.log = append(r.log, fmt.Sprint(f.Op, " ", f.Subject, " ", f.Pos, f.At, f.Gap, f.Reason, f.Message, " ", f.value()))
	switch f.Op {
	case "subbed":
		if f.Gap != "" && f.Gap != "state" {
			return errors.New("a gap, although nothing is lost")
		}
		if r.isList && (f.Recovered == nil || !*f.Recovered) {
			r.got = nil
			clear(r.last)
		}
		r.vector = f.At
	case "live", "at":
		for _, position := range f.At {
			r.advance(position)
		}
	case "msg":
		r.advance(f.Pos)
		return r.receive(f)
	case "hb":
	default:
		return errors.New("an unexpected frame")
	}
	return nil
}

func (r *startReader) advance(to []uint64) {
	i := slices.IndexFunc(r.vector, func(position []uint64) bool { return position[0] == to[0] })
	if i < 0 {
		r.vector = append(r.vector, to)
	} else if slices.Compare(to, r.vector[i]) > 0 {
		r.vector[i] = to
	}
}

func (r *startReader) receive(f *frame) error {
	row := keyless
	if f.Subject != "/jobs" {
		row = f.Subject[len(f.Subject)-1:]
	}
	if row == keyless && r.isList { // A list of the whole topic gets new records without a key, which are no rows.
		return nil
	}
	if f.Null {
		// A list of the whole topic may get nulls for the rows of earlier jobs, which its filter excludes.
		if r.isList && strings.Contains(f.Subject, "/"+r.job.name+"/") {
			delete(r.last, row)
		}
		return nil
	}
	var value struct {
		N    int
		Job  string
		Open bool
	}
	if err := json.Unmarshal(f.Data, &value); err != nil {
		return err
	}
	record := jobRecord{row: row, n: value.N, isOpen: value.Open}
	if value.Job != r.job.name || !r.wants(record) {
		return errors.New("a record that the reader has not asked for")
	}
	// Records without a key are in any partition, so they have no order.
	isOutdated := func(earlier jobRecord) bool {
		return earlier == record || earlier.row == row && row != keyless && earlier.n > record.n
	}
	if slices.ContainsFunc(r.got, isOutdated) {
		return errors.New("a record came twice, or after a newer one")
	}
	r.got, r.last[row] = append(r.got, record), record.n
	return nil
}

func (r *startReader) wants(record jobRecord) bool {
	return slices.Contains(r.rows, record.row) && !record.isTombstone && (record.isOpen || !r.wantsOpen)
}

// required returns those of the records that the reader must get.
func (r *startReader) required(phases ...[]jobRecord) []jobRecord {
	return slices.DeleteFunc(slices.Concat(phases...), func(record jobRecord) bool { return !r.wants(record) })
}

func (r *startReader) lacks(record jobRecord) bool { return !slices.Contains(r.got, record) }

// hasLastRecords reports whether the reader has the end of each row. Records without a key have no end but all of them.
func (r *startReader) hasLastRecords() bool {
	awaitsKeyless := func(record jobRecord) bool { return record.row == keyless && !r.isPlain && r.lacks(record) }
	return !slices.ContainsFunc(r.required(r.job.after), r.lacks) && !slices.ContainsFunc(r.required(r.job.before, r.job.during), awaitsKeyless)
}

// checkOwnWrites checks I12 at the end of a reader's start. A list has the guarantee when it resumes too.
func (r *startReader) checkOwnWrites(isFirst bool) error {
	switch {
	case r.isPlain || !r.isAtHome || !isFirst && (!r.isList || r.nextNode != r.node):
		return nil
	case !r.isList && !r.conflates:
		if slices.ContainsFunc(r.required(r.job.before), r.lacks) {
			return errors.New("the start lacks a record that its node has acknowledged")
		}
		return nil
	}
	for _, row := range r.rows {
		var acked jobRecord // The zero value is a row that does not exist yet.
		for _, record := range r.job.before {
			if record.row == row {
				acked = record
			}
		}
		isShown := func(record jobRecord) bool {
			return record.row == row && r.wants(record) && r.last[row] == record.n || r.last[row] == 0 && !r.wants(record)
		}
		isLater := slices.ContainsFunc(slices.Concat(r.job.during, r.job.after), func(record jobRecord) bool { return record.row == row && isShown(record) })
		// Only a list forgets a row that is deleted, or that no longer matches.
		if !isShown(acked) && !isLater && (r.isList || r.wants(acked)) {
			return fmt.Errorf("the start has record %d of row %s, which is older than what its node has acknowledged", r.last[row], row)
		}
	}
	return nil
}

// checkRecords looks for holes. A plain subscription may begin anywhere, and lists and conflation skip records.
func (r *startReader) checkRecords() error {
	if r.isList || r.conflates {
		return nil
	}
	hasBegun := map[string]bool{}
	for _, record := range r.required(r.job.before, r.job.during, r.job.after) {
		if !r.lacks(record) {
			hasBegun[record.row] = record.row != keyless
		} else if !r.isPlain || hasBegun[record.row] {
			return fmt.Errorf("record %d is missing", record.n)
		}
	}
	return nil
}
