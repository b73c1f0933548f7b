package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

const subSynopsis = `sub [flags] SUBJECT...

Prints new records of the subjects, one JSON object a line: the protocol's "msg", or only the value with
-o value. If a node dies, it continues on another one, without gaps or duplicates. If records are lost, it reports
that on standard error, as it does when a -state is stale. It ends with Ctrl-C, or after -n records.

  tidectl sub /prices/EURUSD
  tidectl sub -since 1h /prices/EURUSD
  tidectl sub -last 20 /chat/general
  tidectl sub -state '/orders/*'
  tidectl sub -filter 'state=open|paid,total>100' '/orders/*'
  tidectl sub -history 5 -n 10 '/prices/*' /chat/general`

func runSub(ctx context.Context, args []string, e env) error {
	f := flags("sub", subSynopsis, e)
	var c clientFlags
	c.register(f, e)
	count := f.Int("n", 0, "end after this `number` of records; 0: never")
	history := f.Int("history", 0, "start with this `number` of cached records of each subject; -1: all")
	last := f.Int("last", 0, "start with this `number` of the newest records of each key, up to 1,000, also if they have left the cache; -resume takes precedence")
	from := f.String("since", "", "start with the records from this `time` on: 90s, 1h, 7d, 2026-01-31T08:00:00Z, or unix milliseconds or seconds; -resume takes precedence")
	state := f.Bool("state", false, "start with the newest record of each key, however old it is; a record with \"null\" says that the key is gone")
	filter := f.String("filter", "", "print only records that match these `conditions` on fields of the value or headers, such as state=open,total>100")
	left := f.Bool("left", false, "with -filter, also print a record with \"left\" when a key no longer matches; -state always does")
	resume := f.String("resume", "", "continue after this `vector`, such as [[0,1,42]] (one subject only)")
	output := f.String("o", "json", "`form` of a line: json, or value")
	vector := f.Bool("vector", false, "at the end print the last position on standard error, for -resume")
	subjects, err := parse(f, args)
	switch {
	case err != nil:
		return err
	case len(subjects) == 0:
		return fmt.Errorf("%w: a subject is missing, such as /prices/EURUSD", errUsage)
	case *output != "json" && *output != "value":
		return fmt.Errorf("%w: -o must be json or value, not %q", errUsage, *output)
	case *count < 0:
		return fmt.Errorf("%w: -n must be a number of records, not %d", errUsage, *count)
	case *history < -1:
		return fmt.Errorf("%w: -history must be a number of records or -1, not %d", errUsage, *history)
	case *state && (*history != 0 || *resume != "" || *vector):
		return fmt.Errorf("%w: -state starts with the newest record of each key, so it does not work with -history, -resume and -vector", errUsage)
	case *from != "" && (*state || *history != 0):
		return fmt.Errorf("%w: -since, -state and -history each say where to start: keep one", errUsage)
	case *last < 0 || *last > protocol.MaxLast:
		return fmt.Errorf("%w: -last must be a number of records up to %d, not %d", errUsage, protocol.MaxLast, *last)
	case *last > 0 && (*state || *history != 0 || *from != ""):
		return fmt.Errorf("%w: -last, -since, -state and -history each say where to start: keep one", errUsage)
	case *left && *filter == "":
		return fmt.Errorf("%w: -left says which keys no longer match the -filter, which is missing", errUsage)
	case *resume != "" && len(subjects) > 1:
		return fmt.Errorf("%w: -resume needs exactly one subject: a vector belongs to one", errUsage)
	}
	opts := tidewire.SubOptions{History: *history, Last: *last, State: *state, Filter: *filter, Left: *left}
	if *from != "" {
		start, err := timetext.Parse(*from)
		if err != nil {
			return fmt.Errorf("%w: -since: %w", errUsage, err)
		}
		opts.Since, opts.SinceAgo = start.At, start.Ago
	}
	if *resume != "" {
		if opts.Resume, err = tidewire.ParseVector(*resume); err != nil {
			return fmt.Errorf("%w: -resume: %w", errUsage, err)
		}
	}
	client, err := c.client(e)
	if err != nil {
		return err
	}
	defer client.Close()

	p := &printer{out: bufio.NewWriter(e.out), e: e, value: *output == "value", left: *count, endless: *count == 0}
	runCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	failed := make(chan error, len(subjects))
	for _, subject := range subjects {
		wg.Go(func() {
			defer cancel()
			failed <- p.follow(runCtx, client, subject, opts, *vector)
		})
	}
	wg.Wait()
	close(failed)
	var first error
	for err := range failed {
		if err != nil && first == nil && !(runCtx.Err() != nil && errors.Is(err, context.Canceled)) {
			first = err
		}
	}
	return c.explain(first)
}

// errDone ends the command after -n records.
var errDone = errors.New("enough")

// printer writes the lines of all subscriptions.
type printer struct {
	e     env
	value bool

	mu      sync.Mutex
	out     *bufio.Writer
	left    int
	endless bool
}

// follow prints one subject until ctx ends or -n records were printed.
func (p *printer) follow(ctx context.Context, client *tidewire.Client, subject string, opts tidewire.SubOptions, vector bool) error {
	sub, err := client.Subscribe(ctx, subject, opts)
	if err != nil {
		return err
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { p.noteFreshness(sub) })
	defer func() {
		if vector {
			at, _ := json.Marshal(sub.Vector())
			p.note("%s reached %s", subject, at)
		}
		sub.Close()
	}()
	for {
		item, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		switch item := item.(type) {
		case *tidewire.Record:
			if err := p.record(item); errors.Is(err, errDone) {
				return nil
			} else if err != nil {
				return err
			}
		case *tidewire.Gap:
			if strings.HasPrefix(item.Reason, "since_") {
				p.note("%s: the records start later than -since (%s)", subject, item.Reason)
				continue
			}
			if strings.HasPrefix(item.Reason, "last_") {
				p.note("%s: there may be more records than -last has found (%s); try -since", subject, item.Reason)
				continue
			}
			lost := ""
			for _, l := range item.Lost {
				lost += fmt.Sprintf("; missing %s to %s", l.From, l.To)
			}
			p.note("%s: records are lost (%s)%s", subject, item.Reason, lost)
		case *tidewire.Resumed:
			if item.Previous != "" {
				p.note("%s: continued on %s, no records missed", subject, item.Node)
			}
		}
	}
}

// noteFreshness reports when a state becomes stale and when that is over, until the subscription ends.
func (p *printer) noteFreshness(sub *tidewire.Subscription) {
	wasStale := false
	for range sub.FreshnessChanged() {
		f := sub.Freshness()
		switch {
		case f.IsStale && !wasStale:
			wasStale = true
			p.note("%s: stale, %s behind", sub.Subject(), time.Since(f.AsOf).Round(time.Second))
		case f.IsLive && wasStale:
			wasStale = false
			p.note("%s: live again", sub.Subject())
		}
	}
}

// record prints one record and flushes it, because a program may read the output.
func (p *printer) record(r *tidewire.Record) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.endless && p.left == 0 {
		return errDone
	}
	line := r.Frame
	if p.value {
		line = r.Value()
	}
	if !p.value || r.Data != nil {
		line = oneLine(line)
	}
	p.out.Write(line)
	p.out.WriteByte('\n')
	if err := p.out.Flush(); err != nil {
		return fmt.Errorf("standard output: %w", err)
	}
	if !p.endless {
		if p.left--; p.left == 0 {
			return errDone
		}
	}
	return nil
}

// oneLine replaces the line breaks of JSON with spaces. They are only between tokens: in strings
// they are escaped.
func oneLine(text []byte) []byte {
	space := []byte(" ")
	return bytes.ReplaceAll(bytes.ReplaceAll(text, []byte("\r"), space), []byte("\n"), space)
}

func (p *printer) note(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintf(p.e.err, "tidectl: "+format+"\n", args...)
}
