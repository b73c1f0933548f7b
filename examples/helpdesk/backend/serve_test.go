package backend

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// ask gives the backend a request, and returns the topics of the rows that it changes, and its reply.
func ask(db *database, user, mid, key, value string) (tables []string, reply string) {
	answer(db, &kgo.Record{Key: []byte(key), Value: []byte(value), Headers: []kgo.RecordHeader{
		{Key: "tidewire-user", Value: []byte(user)},
		{Key: "tidewire-mid", Value: []byte(mid)},
	}})
	for _, record := range db.takeChanges() {
		if record.Topic == "replies" {
			reply = fmt.Sprintf("%s %s", record.Key, record.Value)
		} else {
			tables = append(tables, record.Topic)
		}
	}
	return tables, reply
}

func smallDatabase() *database {
	db := newDatabase()
	db.putTicket(ticket{ID: 7, Team: "billing"})
	db.putMember(member{User: "anna", Team: "billing"})
	db.takeChanges()
	return db
}

func TestARepeatedRequestIsAppliedOnce(t *testing.T) {
	db := smallDatabase()
	const hello = `{"do":"comment","text":"hello"}`
	if tables, reply := ask(db, "anna", "m1", "7", hello); !slices.Equal(tables, []string{"comments"}) || reply != "anna/m1 {}" {
		t.Fatalf("the request changes %v, and gets %s", tables, reply)
	}
	if tables, reply := ask(db, "anna", "m1", "7", hello); tables != nil || reply != "anna/m1 {}" {
		t.Fatalf("its repeat changes %v, and gets %s", tables, reply)
	}
}

func TestARefusedRequestChangesNothing(t *testing.T) {
	for _, c := range []struct{ user, key, value, reason string }{
		{"ben", "7", `{"do":"assign"}`, "not in your teams"},
		{"anna", "8", `{"do":"assign"}`, "no such ticket"},
		{"anna", "7", `{"do":"move","team":"technical"}`, "cannot do that"},
		{"anna", "7", `{"do":"add","user":"anna","team":"technical"}`, "cannot do that"},
		{"anna", "7", `{"do":"comment","text":" "}`, "characters"},
		{"anna", "new/billing", `{"do":"create","id":7,"text":"Mine now"}`, "not free"},
		{"anna", "new/technical", `{"do":"create","id":8,"text":"Help"}`, "not one of your teams"},
		{"anna", "new/billing", `{"do":"create","id":8,"text":" "}`, "characters"},
		{"anna", "7", `assign`, "cannot be read"},
		{"admin", "7", `{"do":"move","team":"sales"}`, "no such team"},
		{"admin", "members", `{"do":"add","user":"anna/billing","team":"billing"}`, "no such user"},
	} {
		if tables, reply := ask(smallDatabase(), c.user, "m1", c.key, c.value); tables != nil || !strings.Contains(reply, c.reason) {
			t.Errorf("%s of %s changes %v, and gets %s; want a refusal with %q", c.value, c.user, tables, reply, c.reason)
		}
	}
}
