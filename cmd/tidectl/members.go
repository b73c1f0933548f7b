package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"text/tabwriter"
	"time"
)

const membersSynopsis = `members [list | add NAME=HOST:PORT | remove NAME] [flags]

Lists or changes the cluster's nodes, through the admin port of any of them.

  tidectl members                        list them
  tidectl members add n4=10.0.0.4:7070   add a node that is running, at the address of its cluster port;
                                         the name of a member with a new address moves it
  tidectl members remove n2              remove a node, dead or alive

If a change is interrupted, run the same command again to finish it. To replace a dead node, remove it and
add the new one, in either order. To replace a living one, add the new one first.
See docs/operations.md.`

// member is one entry in the answer to GET /members.
type member struct {
	Node    string `json:"node"`
	Addr    string `json:"addr"`
	Alive   bool   `json:"alive"`
	Votes   int    `json:"votes"`
	Follows int    `json:"follows"`
	Groups  int    `json:"groups"`
	Leads   int    `json:"leads"`
	Version string `json:"version,omitempty"`
}

type membersAnswer struct {
	Members []member `json:"members"`
}

// membersEvent is one line in the answer to a change.
type membersEvent struct {
	Progress string `json:"progress,omitempty"`
	Error    string `json:"error,omitempty"`
	Done     bool   `json:"done,omitempty"`
}

func runMembers(ctx context.Context, args []string, e env) error {
	f := flags("members", membersSynopsis, e)
	var admin adminFlags
	admin.register(f, e)
	output := f.String("o", "table", "`form`: table or json")
	timeout := f.Duration("timeout", 5*time.Minute, "how long a change may take")
	rest, err := parse(f, args)
	if err != nil {
		return err
	}
	if len(rest) == 0 {
		rest = []string{"list"}
	}
	switch {
	case *output != "table" && *output != "json":
		return fmt.Errorf("%w: -o must be table or json, not %q", errUsage, *output)
	case len(admin.urls()) == 0:
		return fmt.Errorf("%w: -admin is empty: name at least one address, as host:port", errUsage)
	}
	m := &adminClient{env: e, admin: admin, json: *output == "json", out: e.out, timeout: *timeout}
	switch {
	case rest[0] == "list" && len(rest) == 1:
		return m.list(ctx)
	case rest[0] == "add" && len(rest) == 2:
		node, addr, ok := strings.Cut(rest[1], "=")
		if _, _, err := net.SplitHostPort(addr); !ok || node == "" || err != nil {
			return fmt.Errorf("%w: members add needs NAME=HOST:PORT, not %q", errUsage, rest[1])
		}
		return m.change(ctx, "/members/add", map[string]string{"node": node, "addr": addr}, m.advice("add", node))
	case rest[0] == "remove" && len(rest) == 2:
		return m.change(ctx, "/members/remove", map[string]string{"node": rest[1]}, m.advice("remove", rest[1]))
	}
	return fmt.Errorf("%w: members needs list, add NAME=HOST:PORT or remove NAME, not %q", errUsage, strings.Join(rest, " "))
}

// adminClient sends requests to the first admin address that answers.
type adminClient struct {
	env     env
	admin   adminFlags
	json    bool
	out     io.Writer
	timeout time.Duration
}

// connectTimeout limits connecting to one address.
const connectTimeout = 3 * time.Second

// send tries the addresses in order until one accepts the request. A change that was accepted is
// not sent to another one.
func (m *adminClient) send(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	dialer := &net.Dialer{Timeout: connectTimeout}
	transport, err := m.admin.transport(&http.Transport{DisableKeepAlives: true, DialContext: dialer.DialContext})
	if err != nil {
		return nil, err
	}
	client := &http.Client{Transport: transport}
	var failed []error
	for _, addr := range m.admin.urls() {
		req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(addr, "/")+path, bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		req.Header.Set("Content-Type", "application/json")
		resp, err := client.Do(req)
		if err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", addr, explainNetwork(err)))
			continue
		}
		switch resp.StatusCode {
		case http.StatusOK:
			return resp, nil
		case http.StatusServiceUnavailable, http.StatusNotFound, http.StatusMethodNotAllowed:
			text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096))
			err = fmt.Errorf("%s: HTTP %s: %s (the node is starting, has no majority, or is too old for this)", addr, resp.Status, strings.TrimSpace(string(text)))
		case http.StatusUnauthorized:
			_ = resp.Body.Close()
			return nil, fmt.Errorf("%s: %w", addr, errNoAdminToken)
		default:
			text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096))
			_ = resp.Body.Close()
			return nil, fmt.Errorf("%s: HTTP %s: %s", addr, resp.Status, strings.TrimSpace(string(text)))
		}
		_ = resp.Body.Close()
		failed = append(failed, err)
	}
	return nil, errNoAdmin(failed)
}

// maxList limits the size of a list, in bytes: the most revocations that a cluster keeps, with the
// longest names.
const maxList = 256 << 20

// get requests the list at path and parses it into answer. what names the list in errors. done
// means that the user asked for JSON and get has already printed it.
func (m *adminClient) get(ctx context.Context, path, what string, answer any) (done bool, err error) {
	resp, err := m.send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return false, err
	}
	defer func() { _ = resp.Body.Close() }()
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxList)).Decode(answer); err != nil {
		return false, fmt.Errorf("the answer is not a list of %s (is this an admin address?): %w", what, err)
	}
	if !m.json {
		return false, nil
	}
	enc := json.NewEncoder(m.out)
	enc.SetIndent("", "  ")
	return true, enc.Encode(answer)
}

func (m *adminClient) list(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var a membersAnswer
	if done, err := m.get(ctx, "/members", "members", &a); done || err != nil {
		return err
	}
	t := tabwriter.NewWriter(m.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "NODE\tADDRESS\tMEMBER\tLEADS\tREACHED\tVERSION")
	for _, n := range a.Members {
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%s\t%s\n", n.Node, n.Addr, n.state(), n.Leads, map[bool]string{true: "yes", false: "no"}[n.Alive], or(n.Version, "-"))
	}
	return t.Flush()
}

func (n member) state() string {
	if n.Votes == n.Groups {
		return "yes"
	}
	return fmt.Sprintf("half: votes in %d, follows in %d of %d groups", n.Votes, n.Follows, n.Groups)
}

// change sends a request whose answer has a line for each step. It prints these, and done at the end.
func (m *adminClient) change(ctx context.Context, path string, c any, done string) error {
	ctx, cancel := context.WithTimeout(ctx, m.timeout)
	defer cancel()
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	resp, err := m.send(ctx, http.MethodPost, path, body)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		var ev membersEvent
		if err := json.Unmarshal(lines.Bytes(), &ev); err != nil {
			return fmt.Errorf("the answer is not Tidewire's (is this an admin address?): %w", err)
		}
		if m.json {
			fmt.Fprintln(m.out, lines.Text())
		}
		switch {
		case ev.Error != "":
			return errors.New(ev.Error)
		case ev.Done:
			if !m.json {
				fmt.Fprintln(m.out, done)
			}
			return nil
		case !m.json:
			fmt.Fprintln(m.out, ev.Progress)
		}
	}
	err = lines.Err()
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("the change was interrupted: run the same command again to finish it: %w", err)
}

// advice says what the user must still do.
func (m *adminClient) advice(what, node string) string {
	if what == "add" {
		return fmt.Sprintf("done: %s is a member. Add it to TIDEWIRE_CLUSTER_PEERS of all nodes before their next restart.", node)
	}
	return fmt.Sprintf("done: %s is not a member. Stop it, and remove it from TIDEWIRE_CLUSTER_PEERS of the others before their next restart.", node)
}
