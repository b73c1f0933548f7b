package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"
)

const revokeSynopsis = `revoke [-subject NAME | -token-id ID] [flags]

Revokes tokens on all nodes, through the admin port of any of them. Without -subject and -token-id it lists
the revocations.

  tidectl revoke                        list revocations, and when each ends
  tidectl revoke -subject alice         revoke all tokens of alice issued until now: her sessions end. Tokens
                                        issued later are valid
  tidectl revoke -token-id 7c1f         revoke the token with this id (claim jti)

When it succeeds, a majority of the nodes has the revocation on disk. It is idempotent.
See docs/authentication.md.`

// revocation is one entry in the answer to GET /admin/revocations, and a part of the answer to POST
// /admin/revoke. Times are unix milliseconds.
type revocation struct {
	Subject    string `json:"subject,omitempty"`
	TokenID    string `json:"token_id,omitempty"`
	IssuedUpTo int64  `json:"issued_up_to,omitempty"`
	Expires    int64  `json:"expires"`
	Reason     string `json:"reason,omitempty"`
}

type revokeAnswer struct {
	Committed bool `json:"committed"`
	revocation
	Warning string `json:"warning,omitempty"`
}

type revocationsAnswer struct {
	Node        string       `json:"node"`
	Revocations []revocation `json:"revocations"`
}

func runRevoke(ctx context.Context, args []string, e env) error {
	f := flags("revoke", revokeSynopsis, e)
	var admin adminFlags
	admin.register(f, e)
	subject := f.String("subject", "", "the `user` whose tokens to revoke (claim sub, or the nodes' TIDEWIRE_AUTH_JWT_USER_CLAIM)")
	tokenID := f.String("token-id", "", "the `id` of the token to revoke (claim jti)")
	keep := f.Duration("keep", 0, "how long to keep the revocation, such as 48h: until these tokens have expired; 0: as long as a token may live")
	reason := f.String("reason", "", "a note for people, at most 128 bytes")
	output := f.String("o", "table", "`form`: table or json")
	timeout := f.Duration("timeout", 15*time.Second, "how long it may take")
	rest, err := parse(f, args)
	if err != nil {
		return err
	}
	asked := *subject != "" || *tokenID != ""
	switch {
	case len(rest) > 0:
		return fmt.Errorf("%w: revoke needs -subject or -token-id, not %q", errUsage, rest[0])
	case *output != "table" && *output != "json":
		return fmt.Errorf("%w: -o must be table or json, not %q", errUsage, *output)
	case len(admin.urls()) == 0:
		return fmt.Errorf("%w: -admin is empty: name at least one address, as host:port", errUsage)
	case *subject != "" && *tokenID != "":
		return fmt.Errorf("%w: revoke needs -subject or -token-id, not both", errUsage)
	case !asked && (*reason != "" || *keep != 0), *keep < 0:
		return fmt.Errorf("%w: -reason and -keep need -subject or -token-id, and -keep must not be negative", errUsage)
	}
	// In a script, an empty variable must not turn a revocation into a successful list.
	if !asked && flagGiven(f, "subject", "token-id") {
		return fmt.Errorf("%w: -subject or -token-id is empty", errUsage)
	}
	ctx, cancel := context.WithTimeout(ctx, *timeout)
	defer cancel()
	m := &adminClient{env: e, admin: admin, json: *output == "json", out: e.out}
	if !asked {
		return m.revocations(ctx)
	}
	req := map[string]any{"reason": *reason}
	if *subject != "" {
		req["subject"] = *subject
	} else {
		req["token_id"] = *tokenID
	}
	if *keep > 0 {
		req["expires"] = time.Now().Add(*keep).UnixMilli()
	}
	return m.revoke(ctx, req)
}

// revoke revokes tokens. If one node fails, the next can be asked: revoking a token twice has the
// same effect as revoking it once.
func (m *adminClient) revoke(ctx context.Context, req map[string]any) error {
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	resp, err := m.send(ctx, http.MethodPost, "/admin/revoke", body)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	var a revokeAnswer
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxStatus)).Decode(&a); err != nil {
		return fmt.Errorf("the answer is not Tidewire's (is this an admin address?): %w", err)
	}
	if !a.Committed {
		return errors.New("the answer does not confirm the revocation (is this an admin address?)")
	}
	if a.Warning != "" {
		warn(m.env.err, "%s", a.Warning)
	}
	if m.json {
		return json.NewEncoder(m.out).Encode(a)
	}
	fmt.Fprintf(m.out, "revoked: %s, committed; kept until %s\n", a.name(), unixMs(a.Expires))
	return nil
}

// revocations prints the list of revocations.
func (m *adminClient) revocations(ctx context.Context) error {
	var a revocationsAnswer
	if done, err := m.get(ctx, "/admin/revocations", "revocations", &a); done || err != nil {
		return err
	}
	t := tabwriter.NewWriter(m.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "REVOKED\tISSUED UP TO\tKEPT UNTIL\tREASON")
	for _, r := range a.Revocations {
		issued := "any time"
		if r.TokenID == "" {
			issued = unixMs(r.IssuedUpTo)
		}
		reason := "-"
		if r.Reason != "" {
			reason = strconv.Quote(r.Reason)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\n", r.name(), issued, unixMs(r.Expires), reason)
	}
	return t.Flush()
}

// name quotes text from clients' tokens, so that it cannot control a terminal.
func (r revocation) name() string {
	if r.TokenID != "" {
		return "token " + strconv.Quote(r.TokenID)
	}
	return "subject " + strconv.Quote(r.Subject)
}

// flagGiven reports whether any of these flags was given.
func flagGiven(f *flagSet, names ...string) (given bool) {
	f.Visit(func(g *flag.Flag) { given = given || slices.Contains(names, g.Name) })
	return given
}

func unixMs(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
