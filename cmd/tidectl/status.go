package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/server/health"
)

const statusSynopsis = `status [flags]

Shows the nodes, the Raft groups with their coordinators and terms, and the partitions with coordinator,
epoch, last sequence number and lag, as the first admin address that answers sees them. A lag of ? is unknown.
Then it lists what is wrong, such as a missing topic or an unreachable Kafka, and what to do.
It fails if no address answers or a node is unreachable. With -ready or -wait it also fails if a node is not ready.

  tidectl status
  tidectl status -wait 5m
  tidectl status -o json -admin 10.0.0.5:8081`

// clusterStatus is the answer to GET /status?cluster=true.
type clusterStatus = health.Cluster

// maxStatus limits the size of an answer, in bytes. A few thousand partitions need a few MB.
const maxStatus = 64 << 20

func runStatus(ctx context.Context, args []string, e env) error {
	f := flags("status", statusSynopsis, e)
	var admin adminFlags
	admin.register(f, e)
	output := f.String("o", "table", "`form`: table or json")
	timeout := f.Duration("timeout", 10*time.Second, "how long an address may take to answer")
	ready := f.Bool("ready", false, "fail unless every node is ready")
	wait := f.Duration("wait", 0, "like -ready, but first wait up to this long for every node to answer and be ready")
	rest, err := parse(f, args)
	switch {
	case err != nil:
		return err
	case len(rest) > 0:
		return fmt.Errorf("%w: unexpected argument %q", errUsage, rest[0])
	case *output != "table" && *output != "json":
		return fmt.Errorf("%w: -o must be table or json, not %q", errUsage, *output)
	case len(admin.urls()) == 0:
		return fmt.Errorf("%w: -admin is empty: name at least one address, as host:port", errUsage)
	}
	transport, err := admin.transport(&http.Transport{DisableKeepAlives: true})
	if err != nil {
		return err
	}
	client := &http.Client{Timeout: *timeout, Transport: transport}
	// A script that computes the time may arrive at -wait 0, and still asks for readiness.
	f.Visit(func(given *flag.Flag) { *ready = *ready || given.Name == "wait" })
	status, err := awaitReady(ctx, client, admin.urls(), *wait, e.err)
	if *ready && ctx.Err() != nil {
		return errors.New("interrupted before the nodes were ready") // The context's own error would exit with 0.
	}
	if err != nil {
		return err
	}
	if *output == "json" {
		enc := json.NewEncoder(e.out)
		enc.SetIndent("", "  ")
		err = enc.Encode(status)
	} else {
		err = printStatus(e.out, status)
	}
	switch {
	case err != nil:
		return err
	case *ready:
		return checkReady(status)
	}
	return checkReachable(status)
}

const (
	// readyPoll is the pause between the requests of -wait.
	readyPoll = 500 * time.Millisecond
	// readyProgress is how often -wait says why it waits.
	readyProgress = 15 * time.Second
)

// awaitReady asks at least once, and then until all nodes are ready or the time is over. It returns the last result.
// It prints why it waits, because some causes, such as a wrong token, do not end by themselves.
func awaitReady(ctx context.Context, client *http.Client, addrs []string, wait time.Duration, progress io.Writer) (*clusterStatus, error) {
	deadline := time.Now().Add(wait)
	var toldAt time.Time
	for {
		status, err := firstStatus(ctx, client, addrs)
		cause := err
		if err == nil {
			cause = checkReady(status)
		}
		left := time.Until(deadline)
		if cause == nil || left <= 0 {
			return status, err
		}
		if time.Since(toldAt) >= readyProgress {
			fmt.Fprintf(progress, "waiting: %v\n", cause)
			toldAt = time.Now()
		}
		if mono.Sleep(ctx, min(left, readyPoll)) != nil {
			return status, err
		}
	}
}

// firstStatus returns the status from the first address that answers.
func firstStatus(ctx context.Context, client *http.Client, addrs []string) (*clusterStatus, error) {
	var failed []error
	for _, addr := range addrs {
		status, err := fetchStatus(ctx, client, addr)
		if err == nil {
			return status, nil
		}
		failed = append(failed, fmt.Errorf("%s: %w", addr, explainNetwork(err)))
	}
	return nil, errNoAdmin(failed)
}

func checkReachable(s *clusterStatus) error {
	var names []string
	for _, id := range slices.Sorted(maps.Keys(s.Unreachable)) {
		names = append(names, string(id))
	}
	if len(names) > 0 {
		return fmt.Errorf("unreachable: %s", strings.Join(names, ", "))
	}
	return nil
}

func checkReady(s *clusterStatus) error {
	if len(s.Nodes) == 0 {
		return errors.New("the answer names no node: is this an admin address?")
	}
	failed := []error{checkReachable(s)}
	for _, n := range s.Nodes {
		if !n.Ready {
			failed = append(failed, fmt.Errorf("%s is not ready: %s", n.Node, strings.Join(n.NotReady, ", ")))
		}
	}
	return errors.Join(failed...)
}

var errNoAdminToken = errors.New("HTTP 401: set TIDECTL_ADMIN_TOKEN to the node's TIDEWIRE_ADMIN_TOKEN")

// errNoAdmin returns the error if no admin address answers.
func errNoAdmin(failed []error) error {
	return fmt.Errorf("no node answers: set their admin addresses with -admin or TIDECTL_ADMIN:\n%w", errors.Join(failed...))
}

func fetchStatus(ctx context.Context, client *http.Client, addr string) (*clusterStatus, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(addr, "/")+"/status?cluster=true", nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxStatus))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusNotFound {
		return nil, errors.New("HTTP 404: is this a node's admin address?")
	}
	if resp.StatusCode == http.StatusUnauthorized {
		return nil, errNoAdminToken
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("HTTP %s: %.200s", resp.Status, strings.TrimSpace(string(body)))
	}
	var status clusterStatus
	if err := json.Unmarshal(body, &status); err != nil {
		return nil, fmt.Errorf("the answer is not a Tidewire status (is this an admin address?): %w", err)
	}
	return &status, nil
}

// describeCache says how full a cache is, and how far back it reaches if the node knows that.
func describeCache(c bridge.CacheStatus) string {
	text := formatBytes(c.Bytes) + " of " + formatBytes(c.Budget)
	if c.ReachSeconds != nil {
		text += fmt.Sprintf(", reaches back %v", time.Duration(*c.ReachSeconds)*time.Second)
	}
	if c.Filling > 0 {
		text += ", filling"
	}
	return text
}

// printStatus prints the tables. For each group and partition it uses the coordinator's view, or
// else the one with the highest term or position.
func printStatus(w io.Writer, s *clusterStatus) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "NODE\tCLIENTS AT\tCONNECTIONS\tSUBSCRIPTIONS\tCACHE\tUP\tREADY")
	slices.SortFunc(s.Nodes, func(a, b bridge.NodeStatus) int { return cmp.Compare(a.Node, b.Node) })
	for _, n := range s.Nodes {
		ready := "yes"
		if !n.Ready {
			ready = "no: " + strings.Join(n.NotReady, ", ")
		}
		fmt.Fprintf(t, "%s\t%s\t%d\t%d\t%s\t%s\t%s\n", n.Node, n.Client, n.Connections, n.Subscriptions,
			describeCache(n.Cache), time.Duration(n.UptimeSeconds)*time.Second, ready)
	}
	for _, id := range slices.Sorted(maps.Keys(s.Unreachable)) {
		fmt.Fprintf(t, "%s\t-\t-\t-\t-\t-\tunreachable: %s\n", id, s.Unreachable[id])
	}

	fmt.Fprintln(t, "\nGROUP\tCOORDINATOR\tTERM\tAPPLIED\tBEHIND")
	for _, g := range groups(s) {
		fmt.Fprintf(t, "%d\t%s\t%d\t%d\t%s\n", g.Group, or(string(g.Leader), "none"), g.Term, g.Applied, laggingNodes(s, g))
	}

	fmt.Fprintln(t, "\nTOPIC\tPARTITION\tGROUP\tCOORDINATOR\tEPOCH\tSEQNO\tNEXT OFFSET\tLAG")
	for _, p := range partitions(s) {
		lag := "?"
		if p.Lag >= 0 {
			lag = fmt.Sprint(p.Lag)
		}
		fmt.Fprintf(t, "%s\t%d\t%d\t%s\t%d\t%d\t%d\t%s\n", p.Topic, p.Partition, p.Group, or(string(p.Coordinator), "none"), p.Epoch, p.Seqno, p.Next, lag)
	}
	outages := health.Outages(*s)
	isExplained := func(message string) bool {
		return slices.ContainsFunc(outages, func(p health.Problem) bool { return p.Cause == message || slices.Contains(p.Details, message) })
	}
	not := slices.DeleteFunc(notServed(s), isExplained)
	if len(not) > 0 {
		fmt.Fprintln(t, "\nNOT SERVED")
		for _, m := range not {
			fmt.Fprintln(t, m)
		}
	}
	if all := unlisted(s); len(all) > 0 {
		fmt.Fprintln(t, "\nUNMAPPED RECORDS OF\tREASON\tRECORDS\tLAST PARTITION\tLAST OFFSET")
		for _, u := range all {
			fmt.Fprintf(t, "%s\t%s\t%d\t%d\t%d\n", u.Topic, u.Reason, u.Records, u.Partition, u.Offset)
		}
	}
	all := slices.DeleteFunc(warnings(s), isExplained)
	if len(all) > 0 {
		fmt.Fprintf(t, "\nWARNINGS\n%s\n", strings.Join(all, "\n"))
	}
	for _, p := range outages { // They come last, where a long table of partitions does not push them off the screen.
		fmt.Fprintf(t, "\nPROBLEM: %s\ncause: %s\nremedy: %s\n", p.Title, p.Cause, p.Remedy)
	}
	return t.Flush()
}

// unlisted returns the highest count of each topic and reason. All nodes count the same records, but some
// have begun later.
func unlisted(s *clusterStatus) (all []port.Unlisted) {
	for _, n := range s.Nodes {
		all = append(all, n.Unlisted...)
	}
	slices.SortStableFunc(all, func(a, b port.Unlisted) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Reason, b.Reason), cmp.Compare(b.Records, a.Records))
	})
	return slices.CompactFunc(all, func(a, b port.Unlisted) bool { return a.Topic == b.Topic && a.Reason == b.Reason })
}

// warnings returns what any node warns of.
func warnings(s *clusterStatus) (out []string) {
	for _, n := range s.Nodes {
		for _, w := range n.Warnings {
			out = append(out, w.Message)
		}
		for _, d := range n.Differs {
			// Both nodes report it, and the order makes the two lines the same.
			out = append(out, fmt.Sprintf("%s and %s differ in %s", min(n.Node, d.Node), max(n.Node, d.Node), strings.Join(d.Settings, ", ")))
		}
		for _, t := range n.State {
			if t.Waiting > 0 {
				out = append(out, fmt.Sprintf("%s is indexing the keys of %s: %d%%", n.Node, t.Topic, t.Percent))
			}
			if t.NoCopy != "" {
				out = append(out, fmt.Sprintf("%s reads the lists of %s from Kafka: %s", n.Node, t.Topic, t.NoCopy))
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// notServed returns messages from all nodes about configured topics that Kafka does not have or
// that cannot be read, and about state that clients cannot get.
func notServed(s *clusterStatus) (out []string) {
	for _, n := range s.Nodes {
		for _, m := range n.NotServed {
			out = append(out, m.Message)
		}
		for _, t := range n.State {
			if t.Message != "" {
				out = append(out, fmt.Sprintf("the state of topic %s: %s", t.Topic, t.Message))
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func groups(s *clusterStatus) []bridge.GroupStatus {
	best := map[bridge.GroupID]bridge.GroupStatus{}
	for _, n := range s.Nodes {
		for _, g := range n.Groups {
			old, ok := best[g.Group]
			if !ok || g.Term > old.Term || g.Term == old.Term && (g.Leader == n.Node || old.Leader == "") {
				best[g.Group] = g
			}
		}
	}
	return slices.SortedFunc(maps.Values(best), func(a, b bridge.GroupStatus) int { return cmp.Compare(a.Group, b.Group) })
}

// laggingNodes returns the nodes that have applied less than best.
func laggingNodes(s *clusterStatus, best bridge.GroupStatus) string {
	var out []string
	for _, n := range s.Nodes {
		for _, g := range n.Groups {
			if g.Group == best.Group && g.Applied < best.Applied {
				out = append(out, fmt.Sprintf("%s by %d", n.Node, best.Applied-g.Applied))
			}
		}
	}
	return or(strings.Join(out, ", "), "-")
}

func partitions(s *clusterStatus) []bridge.PartitionStatus {
	best := map[bridge.TopicPartition]bridge.PartitionStatus{}
	for _, n := range s.Nodes {
		for _, p := range n.Partitions {
			tp := bridge.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			old, ok := best[tp]
			newer := p.Epoch > old.Epoch || p.Epoch == old.Epoch && p.Seqno > old.Seqno
			if !ok || p.Lag >= 0 && (old.Lag < 0 || newer) || old.Lag < 0 && newer {
				best[tp] = p
			}
		}
	}
	return slices.SortedFunc(maps.Values(best), func(a, b bridge.PartitionStatus) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

// formatBytes returns a size for people.
func formatBytes(n int64) string {
	switch {
	case n >= 1<<30:
		return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
	case n >= 1<<20:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	case n >= 1<<10:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	}
	return fmt.Sprintf("%d B", n)
}
