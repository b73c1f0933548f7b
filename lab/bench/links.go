package bench

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/bench/shaper"
	"github.com/tidewire/tidewire/lab/rig"
)

// linkPrefix begins the name of each outcome of the scenario mobile.
const linkPrefix = "mobile/"

// An activity is what a client of the scenario mobile does.
type activity uint8

const (
	watchAndPublish activity = iota // shows the prices, and publishes now and then
	watchOnly                       // shows the prices, and sends nothing but pongs
	watchAndAsk                     // publishes at once, and now and then after the answer to that
	watchAndAskLate                 // does the same, but begins after the warm-up
	watchStream                     // reads the prices as an event stream
	watchUpload                     // shows the prices, and publishes one large value
	watchBeside                     // shows the prices, and uploads on another connection
	loadList                        // loads a large list
)

// A linkCase is one row of the scenario mobile.
type linkCase struct {
	name     string
	link     shaper.Link
	slowsTo  int           // the link's rate after the warm-up; zero: it stays
	jumpsTo  time.Duration // the round trip after the warm-up; zero: it stays
	activity activity
	plain    bool          // the subscription has no state
	pause    time.Duration // how long the client works between two batches; zero: it always reads
	targets  []Target
	// All cases share the cores, so some leave out BBR.
	onlyCubic bool

	congestion string
	proxied    bool
}

func links() []linkCase {
	const kbit, mbit, ms = 1000, 1000_000, time.Millisecond
	link := func(down, up int, roundTrip time.Duration, loss float64) shaper.Link {
		return shaper.Link{Down: down, Up: up, RoundTrip: roundTrip, Loss: loss}
	}
	slow, fast := link(100*kbit, 100*kbit, 200*ms, 0), link(50*mbit, 50*mbit, 200*ms, 0)
	modest, lossy := link(mbit, mbit, 200*ms, 0), link(5*mbit, 5*mbit, 200*ms, 0.05)
	current := Target{Metric: "age_p50_s", AtMost: true, Bound: 2}
	always := Target{Metric: "age_p99_s", AtMost: true, Bound: 2}
	// With BBR, an upload causes stalls of over two seconds for every server.
	unfrozen := Target{Metric: "age_p99_s", AtMost: true, Bound: 3}
	answered := Target{Metric: "publish_p50_s", AtMost: true, Bound: 1.5}
	answeredAsBefore := Target{Metric: "publish_p50_s", Over: ServerPrevious, AtMost: true, Bound: 1.2, Slack: 0.3}
	complete := Target{Metric: "skipped", AtMost: true}
	cases := []linkCase{
		{name: "100k", link: slow, targets: []Target{current, answered}},
		{name: "100k-loss", link: link(100*kbit, 100*kbit, 200*ms, 0.02), targets: []Target{current}},
		{name: "100k-sse", link: slow, activity: watchStream},
		{name: "100k-upload", link: link(100*kbit, 250*kbit, 200*ms, 0), activity: watchUpload, targets: []Target{current}},
		{name: "100k-plain", link: slow, activity: watchAndAsk, plain: true, targets: []Target{answeredAsBefore}},
		{name: "100k-late-plain", link: slow, activity: watchAndAskLate, plain: true},
		{name: "1m", link: modest, targets: []Target{always, answered, complete}},
		{name: "1m-plain", link: modest, activity: watchOnly, plain: true, targets: []Target{always, complete}},
		{name: "5m-loss", link: lossy, targets: []Target{current}},
		{name: "5m-loss-plain", link: lossy, activity: watchOnly, plain: true, targets: []Target{complete}},
		{name: "5m-upload", link: link(5*mbit, 250*kbit, 200*ms, 0), activity: watchUpload, targets: []Target{unfrozen}},
		{name: "10m-far", link: link(10*mbit, 10*mbit, 1200*ms, 0), plain: true, targets: []Target{current, complete}},
		{name: "20m-slows", link: link(20*mbit, 20*mbit, 100*ms, 0), slowsTo: 100 * kbit, targets: []Target{current}},
		{name: "50m", link: fast, targets: []Target{always, answered, complete}},
		{name: "50m-load", link: fast, activity: loadList, targets: []Target{{Metric: "loaded_s", Over: ServerOld, AtMost: true, Bound: 1.3}}},
	}
	deep, near := link(5*mbit, 250*kbit, 100*ms, 0), link(50*mbit, 10*mbit, 60*ms, 0)
	deep.UpQueue = 4 * time.Second
	for _, list := range []linkCase{
		{name: "5m-beside", link: deep, activity: watchBeside, onlyCubic: true},
		{name: "10m-jumps", link: link(10*mbit, 10*mbit, 20*ms, 0), jumpsTo: 1500 * ms, activity: watchOnly, onlyCubic: true},
		{name: "50m-batch4", link: near, activity: watchOnly, pause: 4 * time.Second, onlyCubic: true},
		{name: "50m-batch15", link: near, activity: watchOnly, pause: 15 * time.Second, onlyCubic: true},
	} {
		plain := list
		plain.name, plain.plain, plain.targets = list.name+"-plain", true, []Target{complete}
		cases = append(cases, list, plain)
	}
	return cases
}

// noOlder returns the targets that compare a case with another build: a list with the previous
// release, and a plain subscription with the old one, which has no flow control.
func (c linkCase) noOlder() []Target {
	other, factor := ServerPrevious, 1.2
	if c.plain {
		other = ServerOld
	}
	if c.link.Loss > 0 || c.jumpsTo != 0 { // Chance decides which packets TCP sends again, even with the same seed.
		factor = 1.5
	}
	// A single stall decides the p99, so it gets more slack.
	return []Target{
		{Metric: "age_p50_s", Over: other, AtMost: true, Bound: factor, Slack: 0.3},
		{Metric: "age_p99_s", Over: other, AtMost: true, Bound: factor, Slack: 1},
	}
}

// linkCases returns the cases that Options.Links selects. Their names look like 100k/cubic/nginx.
func (o *Options) linkCases() (cases []linkCase) {
	match, err := regexp.Compile(o.Links)
	if err != nil {
		return nil
	}
	for _, l := range links() {
		for _, congestion := range []string{"cubic", "bbr"} {
			for _, route := range []string{"direct", "nginx"} {
				c := l
				c.name, c.congestion, c.proxied = l.name+"/"+congestion+"/"+route, congestion, route == "nginx"
				if match.MatchString(c.name) && (congestion == "cubic" || !c.onlyCubic) {
					cases = append(cases, c)
				}
			}
		}
	}
	return cases
}

// linkScenarios returns a scenario for each case, so that the report judges each separately.
func (o *Options) linkScenarios() (scenarios []Scenario) {
	for _, c := range o.linkCases() {
		scenarios = append(scenarios, Scenario{
			Name:    linkPrefix + c.name,
			About:   fmt.Sprintf("%d kbit/s down, %d up, a round trip of %v, %g%% loss", c.link.Down/1000, c.link.Up/1000, c.link.RoundTrip, 100*c.link.Loss),
			Targets: slices.Concat(c.targets, c.noOlder(), []Target{{Metric: "disconnects", AtMost: true}}),
		})
	}
	return scenarios
}

// writeLinks writes the outcomes of the scenario mobile. They are too many for a table each.
func (r *Report) writeLinks(w io.Writer) error {
	columns := []string{"age_p50_s", "age_p99_s", "first_publish_s", "publish_p50_s", "publish_max_s", "loaded_s", "received_kb", "skipped", "skipped_share", "disconnects"}
	table := &rig.Table{Rows: [][]string{append([]string{"mobile"}, columns...)}, Numbers: true}
	var missed []string
	targets := 0
	for _, o := range r.Outcomes {
		name, isLink := strings.CutPrefix(o.Scenario, linkPrefix)
		if !isLink {
			continue
		}
		for _, server := range o.columns() {
			cells := make([]string, len(columns))
			for i, column := range columns {
				if value, measured := r.spread(o.Scenario, column, server); measured {
					cells[i] = value.String()
				}
			}
			table.Rows = append(table.Rows, append([]string{name + " " + server}, cells...))
		}
		targets += len(o.Verdicts)
		for _, v := range o.Verdicts {
			if !v.Met {
				missed = append(missed, fmt.Sprintf("  %s: %s\n", name, v))
			}
		}
	}
	if len(table.Rows) == 1 {
		return nil
	}
	err := table.WriteText(w)
	fmt.Fprintf(w, "  %d of %d targets are met\n%s\n", targets-len(missed), targets, strings.Join(missed, ""))
	return err
}
