package backend

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The lengths are in characters.
const (
	maxTitleLength   = 100
	maxCommentLength = 2000
)

// command is the value of a request. The request's key is the id of its ticket, "new/" and a team, or "members".
type command struct {
	Do   string `json:"do"`   // create, assign, comment, move, add or remove
	ID   int    `json:"id"`   // for create
	Text string `json:"text"` // for create and comment
	Team string `json:"team"` // for move, add and remove
	User string `json:"user"` // for add and remove
}

// reply has what the app tells its user. It is empty if the changed row says enough. A refusal gives only the
// reason, because the app puts the row's name before it.
type reply struct {
	Done    string `json:"done,omitempty"`
	Refused string `json:"refused,omitempty"`
}

func done(format string, args ...any) reply    { return reply{Done: fmt.Sprintf(format, args...)} }
func refused(format string, args ...any) reply { return reply{Refused: fmt.Sprintf(format, args...)} }

// apply decides about a request, and changes the tables.
func apply(db *database, user string, request *kgo.Record) reply {
	var c command
	if err := json.Unmarshal(request.Value, &c); err != nil {
		return refused("The request cannot be read.")
	}
	if user == admin && (c.Do == "add" || c.Do == "remove") {
		return changeMembers(db, c)
	}
	if team, isNew := strings.CutPrefix(string(request.Key), "new/"); isNew && c.Do == "create" {
		return create(db, user, ticket{ID: c.ID, Team: team, Title: c.Text, Customer: users[user], Priority: 1})
	}
	// The ticket comes from the key, because that is what the node has checked the permission for.
	t, exists := db.tickets[string(request.Key)]
	switch {
	case !exists:
		return refused("There is no such ticket.")
	case user == admin && c.Do == "move":
		return move(db, t, c.Team)
	case !db.members[member{User: user, Team: t.Team}]:
		// The node has checked this too, but the request may have waited in Kafka since then.
		return refused("The ticket is not in your teams.")
	case c.Do == "assign":
		return assign(db, t, user)
	case c.Do == "comment":
		mid := header(request, "tidewire-mid")
		return addComment(db, comment{Ticket: t.ID, Author: user, Text: c.Text, Created: time.Now().UTC(), MID: mid})
	}
	return refused("You cannot do that.")
}

// create takes the id from the app, which needs it to comment on the ticket while it is still offline.
func create(db *database, user string, t ticket) reply {
	_, exists := db.tickets[strconv.Itoa(t.ID)]
	switch {
	case !db.members[member{User: user, Team: t.Team}]:
		return refused("That is not one of your teams.")
	case exists || t.ID < 1:
		return refused("The number is not free.")
	case strings.TrimSpace(t.Title) == "" || utf8.RuneCountInString(t.Title) > maxTitleLength:
		return refused("A title needs 1 to %d characters.", maxTitleLength)
	}
	db.putTicket(t)
	return done("#%d is created.", t.ID)
}

func assign(db *database, t ticket, user string) reply {
	if t.Assignee != "" && t.Assignee != user {
		return refused("%s has already taken it.", users[t.Assignee])
	}
	t.Assignee = user
	db.putTicket(t)
	return done("#%d is yours.", t.ID)
}

func addComment(db *database, c comment) reply {
	if strings.TrimSpace(c.Text) == "" || utf8.RuneCountInString(c.Text) > maxCommentLength {
		return refused("A comment needs 1 to %d characters.", maxCommentLength)
	}
	db.insertComment(c)
	return reply{}
}

func move(db *database, t ticket, team string) reply {
	if !slices.Contains(teams, team) {
		return refused("There is no such team.")
	}
	t.Team = team
	t.Assignee = ""
	db.putTicket(t)
	return done("#%d has moved to %s.", t.ID, team)
}

func changeMembers(db *database, c command) reply {
	if users[c.User] == "" || !slices.Contains(teams, c.Team) {
		return refused("There is no such user or team.")
	}
	m := member{User: c.User, Team: c.Team}
	if c.Do == "add" {
		db.putMember(m)
		return reply{}
	}
	db.deleteMember(m)
	// Their tickets go back to the team. Otherwise nobody else could take them.
	for _, t := range db.tickets {
		if t.Team == m.Team && t.Assignee == m.User {
			t.Assignee = ""
			db.putTicket(t)
		}
	}
	return reply{}
}
