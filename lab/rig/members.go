package rig

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/wait"
)

// Join starts one more node, which is not a member yet, and returns its number.
func (c *Nodes) Join() (int, error) {
	i, err := c.add(fmt.Sprintf("n%d", len(c.List)+1))
	if err != nil {
		return 0, err
	}
	c.Down(i)
	return i, c.Start(i)
}

// WaitJoinable waits until a node that is not a member tells its operator to add it. Then it can be
// added.
func (c *Nodes) WaitJoinable(ctx context.Context, i int) error {
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	want := "run `tidectl members add " + c.List[i].Name + "="
	return wait.Poll(ctx, func() error {
		s, err := c.Status(ctx, i)
		if err == nil && !slices.ContainsFunc(s.NotReady, func(why string) bool { return strings.Contains(why, want) }) {
			err = fmt.Errorf("%s has the message %[3]q: want %[2]q", c.List[i].Name, want, s.NotReady)
		}
		return err
	})
}

// AddMember makes node i a member of the cluster, with a request to node asked. progress, if not
// nil, gets each line of progress. Callers may expect an error.
func (c *Nodes) AddMember(ctx context.Context, asked, i int, progress func(line string)) error {
	addr, err := c.Network.Listen(c.List[i].Name, clusterPort)
	if err != nil {
		return err
	}
	return c.changeMembers(ctx, asked, "add", map[string]string{"node": c.List[i].Name, "addr": addr}, progress)
}

// RemoveMember removes node i from the cluster, with a request to node asked. Nodes that start
// later do not have it among their peers.
func (c *Nodes) RemoveMember(ctx context.Context, asked, i int) error {
	c.Down(i)
	if err := c.changeMembers(ctx, asked, "remove", map[string]string{"node": c.List[i].Name}, nil); err != nil {
		return err
	}
	c.List[i].removed = true
	return nil
}

// changeMembers sends the same request as `tidectl members`.
func (c *Nodes) changeMembers(ctx context.Context, asked int, what string, change map[string]string, progress func(string)) error {
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	body, err := json.Marshal(change)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.List[asked].Admin+"/members/"+what, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := c.http.Do(req)
	if err != nil {
		return fmt.Errorf("members %s %s: %w", what, change["node"], err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("members %s %s: %s", what, change["node"], resp.Status)
	}
	for lines := json.NewDecoder(resp.Body); ; {
		var e struct {
			Progress, Error string
			Done            bool
		}
		switch err := lines.Decode(&e); {
		case err != nil:
			return fmt.Errorf("members %s %s: %w", what, change["node"], err)
		case e.Error != "":
			return errors.New(e.Error)
		case e.Done:
			return nil
		case progress != nil:
			progress(e.Progress)
		}
	}
}

// Votes returns in how many groups node i has a vote, and how many groups there are, according to
// node asked.
func (c *Nodes) Votes(ctx context.Context, asked, i int) (votes, groups int, err error) {
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	body, err := c.Get(ctx, asked, "/members")
	if err != nil {
		return 0, 0, err
	}
	var answer struct {
		Members []struct {
			Node          string
			Votes, Groups int
		}
	}
	if err := json.Unmarshal(body, &answer); err != nil {
		return 0, 0, fmt.Errorf("members as %s knows them: %w", c.List[asked].Name, err)
	}
	for _, m := range answer.Members {
		groups = m.Groups
		if m.Node == c.List[i].Name {
			votes = m.Votes
		}
	}
	return votes, groups, nil
}
