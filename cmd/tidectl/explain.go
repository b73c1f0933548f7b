package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tidewire/tidewire/server/explain/report"
)

const explainSynopsis = `explain SUBJECT [flags]

Says why a client has a record or lacks it: where the subject's newest record is in Kafka, what it decodes to,
which subjects it has, and the user's sessions on all nodes with their permissions, filters and positions. The last
line names the cause. For the sessions of edge nodes, add their addresses to -admin.

  tidectl explain /orders/17 -user anna
  tidectl explain /my-orders/42/17`

func runExplain(ctx context.Context, args []string, e env) error {
	f := flags("explain", explainSynopsis, e)
	var admin adminFlags
	admin.register(f, e)
	user := f.String("user", "", "a token's `user`, or the id of a session; default: all that subscribe")
	output := f.String("o", "text", "`form`: text or json")
	timeout := f.Duration("timeout", 30*time.Second, "how long an address may take to answer")
	rest, err := parse(f, args)
	switch {
	case err != nil:
		return err
	case len(rest) != 1:
		return fmt.Errorf("%w: name the subject of one record, such as /orders/17", errUsage)
	case *output != "text" && *output != "json":
		return fmt.Errorf("%w: -o must be text or json, not %q", errUsage, *output)
	case len(admin.urls()) == 0:
		return fmt.Errorf("%w: -admin is empty: name at least one address, as host:port", errUsage)
	}
	transport, err := admin.transport(&http.Transport{DisableKeepAlives: true})
	if err != nil {
		return err
	}
	client, query := &http.Client{Timeout: *timeout, Transport: transport}, url.Values{"subject": rest, "user": {*user}}
	var merged *report.Report
	var failed []error
	for _, addr := range admin.urls() {
		switch one, err := fetchReport(ctx, client, addr, query); {
		case errors.Is(err, errUsage):
			return err
		case err != nil:
			failed = append(failed, fmt.Errorf("%s: %w", addr, explainNetwork(err)))
		case merged == nil:
			merged = one
		case one != nil && len(one.Nodes) == 0: // it has not found the record, and so not looked at sessions
			failed = append(failed, fmt.Errorf("%s: %s", addr, one.Sentence))
		case one != nil:
			merged.Merge(one)
		}
		if merged == nil {
			continue
		}
		if query["asked"] = merged.Nodes; len(merged.Nodes) == 0 { // there is no record, so sessions do not matter
			break
		}
	}
	if merged == nil {
		return errNoAdmin(failed)
	}
	if admin.list != defaultAdmin { // of which a single node has only the first
		for _, err := range failed {
			fmt.Fprintln(e.err, "tidectl: not asked:", err)
		}
		if len(failed) > 0 && len(merged.Nodes) > 0 {
			merged.NoteUnchecked("%d of the admin addresses told no sessions", len(failed))
		}
	}
	if *output == "json" {
		enc := json.NewEncoder(e.out)
		enc.SetIndent("", "  ")
		return enc.Encode(merged)
	}
	return printReport(e.out, merged)
}

// fetchReport returns nil if the node was already asked.
func fetchReport(ctx context.Context, client *http.Client, addr string, query url.Values) (*report.Report, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(addr, "/")+"/explain?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxStatus))
	switch text := strings.TrimSpace(string(body)); {
	case err != nil:
		return nil, err
	case resp.StatusCode == http.StatusNoContent:
		return nil, nil
	case resp.StatusCode == http.StatusBadRequest:
		return nil, fmt.Errorf("%w: %.300s", errUsage, text)
	case resp.StatusCode == http.StatusNotFound:
		return nil, errors.New("HTTP 404: this is not a node's admin address, or the node runs an older release")
	case resp.StatusCode == http.StatusUnauthorized:
		return nil, errNoAdminToken
	case resp.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("HTTP %s: %.200s", resp.Status, text)
	}
	var answer report.Report
	if err := json.Unmarshal(body, &answer); err != nil || answer.Sentence == "" {
		return nil, errors.New("the answer is not Tidewire's: is this an admin address?")
	}
	return &answer, nil
}

func printReport(w io.Writer, r *report.Report) error {
	t := tabwriter.NewWriter(w, 12, 0, 2, ' ', 0)
	for _, facts := range [][]report.Fact{r.Record, r.Sessions} {
		for _, f := range facts {
			fmt.Fprintf(t, "%s\t%s\n", f.About, f.Text)
		}
		if len(facts) > 0 {
			fmt.Fprintln(t)
		}
	}
	fmt.Fprintln(t, r.Sentence)
	return t.Flush()
}
