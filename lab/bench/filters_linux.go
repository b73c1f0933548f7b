package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/tidewire/tidewire/internal/wait"
)

// filters measures what filters cost. The same cluster has subscribers without a filter, with one
// filter for all, and with a filter each. All of them get the same number of messages. Then each
// has a filter that fits one record in a thousand, which shows what it costs to test the records.
func (m *measurement) filters(ctx context.Context) (map[string]map[string]float64, error) {
	t := m.sys.(*tidewire) // this scenario is only for Tidewire
	t.prod.size, t.prod.placed = placedBytes, true
	const tenth = places / 10
	all := map[string]map[string]float64{}
	for _, f := range []struct {
		server string
		width  int
		each   bool // each client has its own
	}{{ServerTidewire, places, false}, {ServerOneFilter, tenth, false}, {ServerManyFilters, tenth, true}, {ServerRareFilters, 1, true}} {
		arcs := make([]arc, m.b.clientsOf(m.s))
		for i := range arcs {
			if arcs[i].width = f.width; f.each {
				arcs[i].from = i * places / len(arcs)
			}
		}
		s := *m.s
		if f.width == places {
			s.Rate /= places / tenth
		}
		one := &measurement{b: m.b, s: &s, server: f.server, sys: t, load: m.load}
		v, err := one.filtered(ctx, t, arcs)
		if err != nil {
			return nil, errors.Join(t.died(), fmt.Errorf("%s: %w", f.server, err))
		}
		if f.width == places {
			delete(v, "cpu_record_us") // each record is ten times as many messages as below
		}
		all[f.server] = v
	}
	return all, t.died()
}

// filtered measures clients with a filter for each of the arcs.
func (m *measurement) filtered(ctx context.Context, t *tidewire, arcs []arc) (map[string]float64, error) {
	clients := make([]client, len(arcs))
	for i := range clients {
		clients[i] = t.client(0, "/"+t.topic+"/*")
		clients[i].several, clients[i].filter = true, arcs[i].filter()
	}
	if err := m.open(ctx, clients); err != nil {
		return nil, err
	}
	v := map[string]float64{}
	first, had := t.sent, m.load.counters().messages
	all := func() error {
		return m.drainOf(ctx, v, fitting(arcs, first, t.sent), func(c counters) int64 { return c.messages - had })
	}
	if err := errors.Join(m.pace(ctx, m.b.o.Warmup), all()); err != nil {
		return nil, err
	}
	from, err := m.begin()
	if err != nil {
		return nil, err
	}
	begun := t.sent
	if err := m.pace(ctx, m.window()); err != nil {
		return nil, err
	}
	// The window ends when everything has arrived. So the CPU time is that of these records,
	// even if the node was late.
	came := m.load.counters().messages - from.count.messages
	if err := all(); err != nil {
		return nil, err
	}
	figures, w, err := m.end(from)
	if err != nil {
		return nil, err
	}
	maps.Copy(v, figures)
	if cpu, known := v["cpu_us"]; known {
		v["cpu_record_us"] = cpu * float64(w.count.messages-from.count.messages) / float64(t.sent-begun)
	}
	m.keptUp(v, fitting(arcs, begun, t.sent), came)
	if n, want := w.count.messages-had, fitting(arcs, first, t.sent); n > want {
		return nil, fmt.Errorf("%d messages came, but only %d match", n, want)
	}
	m.load.cut()
	// The last records may have fitted none of these clients. The next ones must not get them.
	return v, wait.Poll(ctx, func() error {
		s, err := t.cluster.Status(ctx, 0)
		if n := taken(s, t.topic); err == nil && n < int64(t.sent) {
			err = fmt.Errorf("the node has %d of %d records", n, t.sent)
		}
		return err
	})
}
