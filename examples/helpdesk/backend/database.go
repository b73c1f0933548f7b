package backend

import (
	"encoding/json"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type ticket struct {
	ID       int       `json:"id"`
	Team     string    `json:"team"`
	Title    string    `json:"title"`
	Customer string    `json:"customer"`
	Priority int       `json:"priority"` // 12 is the most urgent
	Due      time.Time `json:"due,omitzero"`
	Assignee string    `json:"assignee,omitempty"`
}

type comment struct {
	ID      int       `json:"id"`
	Ticket  int       `json:"ticket"`
	Author  string    `json:"author"`
	Text    string    `json:"text"`
	Created time.Time `json:"created"`
	MID     string    `json:"mid,omitempty"` // of its request, so that the app can tell which one has arrived
}

type member struct {
	User string `json:"user"`
	Team string `json:"team"`
}

func (m member) key() string { return m.User + "/" + m.Team }

// database stands in for PostgreSQL and Debezium. It keeps its tables in memory, and makes a record
// of each change: in the table's topic, under the row's primary key.
type database struct {
	tickets       map[string]ticket
	members       map[member]bool
	replies       map[string]reply
	lastCommentID int

	changes []*kgo.Record // not yet in Kafka
}

func newDatabase() *database {
	return &database{
		tickets: map[string]ticket{},
		members: map[member]bool{},
		replies: map[string]reply{},
	}
}

func (db *database) putTicket(t ticket) {
	key := strconv.Itoa(t.ID)
	db.tickets[key] = t
	db.changed("tickets", key, t)
}

func (db *database) insertComment(c comment) {
	db.lastCommentID++
	c.ID = db.lastCommentID
	db.changed("comments", strconv.Itoa(c.ID), c)
}

func (db *database) putMember(m member) {
	db.members[m] = true
	db.changed("members", m.key(), m)
}

// deleteMember is all that it takes to end a user's access to a team.
func (db *database) deleteMember(m member) {
	delete(db.members, m)
	db.changes = append(db.changes, &kgo.Record{Topic: "members", Key: []byte(m.key())})
}

func (db *database) putReply(key string, r reply) {
	db.replies[key] = r
	db.changed("replies", key, r)
}

func (db *database) changed(table, key string, row any) {
	value, _ := json.Marshal(row) // every row above has a form in JSON
	db.changes = append(db.changes, &kgo.Record{Topic: table, Key: []byte(key), Value: value})
}

// takeChanges returns the records of all changes since the last call.
func (db *database) takeChanges() []*kgo.Record {
	changes := db.changes
	db.changes = nil
	return changes
}
