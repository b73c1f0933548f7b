// This backend books seats for requests such as {"book":2} on /commands/SHOW. See docs/requests.md.
//
//	go run ./examples/backends/go 127.0.0.1:9092 seats.db
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.etcd.io/bbolt"
)

const (
	requestTopic = "commands"
	replyTopic   = "replies" // Never take this from a request: clients choose its headers.
	seats        = 10
)

// book makes the change. What a client can get wrong is a refusal: an error would stop all later requests.
func book(tx *bbolt.Tx, show, value []byte) (reply []byte, err error) {
	var command struct{ Book int }
	if json.Unmarshal(value, &command) != nil || command.Book < 1 || command.Book > seats || len(show) == 0 || len(show) > 100 {
		return []byte(`{"refused":"Name a show, and book 1 to 10 seats."}`), nil
	}
	shows, err := tx.CreateBucketIfNotExists([]byte("shows"))
	if err != nil {
		return nil, err
	}
	free := seats
	if row := shows.Get(show); row != nil {
		free = int(row[0])
	}
	if command.Book > free {
		return []byte(`{"refused":"Too few seats are left."}`), nil
	}
	free -= command.Book
	return fmt.Appendf(nil, `{"left":%d}`, free), shows.Put(show, []byte{byte(free)})
}

// replyOnce stores the reply in the transaction of the change, so that a repeat finds both or neither.
func replyOnce(db *bbolt.DB, key []byte, request *kgo.Record) (reply []byte, err error) {
	err = db.Update(func(tx *bbolt.Tx) error {
		replies, err := tx.CreateBucketIfNotExists([]byte("replies"))
		if err != nil {
			return err
		}
		reply = slices.Clone(replies.Get(key))
		if reply != nil {
			return nil
		}
		reply, err = book(tx, request.Key, request.Value)
		if err != nil {
			return err
		}
		return replies.Put(key, reply)
	})
	return reply, err
}

// replyKey returns nil for a record that nobody can be waiting for. That includes a user such as anna/b,
// whose replies would be among Anna's.
func replyKey(request *kgo.Record) []byte {
	headers := map[string]string{}
	for _, h := range request.Headers {
		headers[h.Key] = string(h.Value)
	}
	user, mid := headers["tidewire-user"], headers["tidewire-mid"]
	if user == "" || mid == "" || strings.Contains(user, "/") || len(user+mid) >= 2048 {
		return nil
	}
	return []byte(user + "/" + mid)
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: backend BROKERS DATABASE_FILE")
	}
	db, err := bbolt.Open(os.Args[2], 0o600, &bbolt.Options{Timeout: 10 * time.Second})
	check("open the database", err)
	kafka, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumeTopics(requestTopic),
		kgo.ConsumerGroup("seats-go"),
		kgo.SessionTimeout(6*time.Second), // After a crash, Kafka waits this long for the old process.
		kgo.HeartbeatInterval(time.Second),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DisableAutoCommit(),
	)
	check("configure Kafka", err)
	ctx := context.Background()
	for {
		fetches := kafka.PollFetches(ctx)
		// The client recovers by itself, for example after a pause that was longer than the session timeout.
		if err := fetches.Err(); err != nil {
			log.Printf("fetch requests: %v", err)
		}
		for request := range fetches.RecordsAll() {
			if key := replyKey(request); key != nil {
				reply, err := replyOnce(db, key, request)
				check("apply a request", err)
				check("write a reply", kafka.ProduceSync(ctx, &kgo.Record{Topic: replyTopic, Key: key, Value: reply}).FirstErr())
				fmt.Printf("%q %s\n", key, reply)
			}
			// The offset comes last. After a crash at any earlier point, Kafka gives the request again.
			// So it does if the commit fails, as it may while another copy joins the group.
			if err := kafka.CommitRecords(ctx, request); err != nil {
				log.Printf("commit an offset: %v", err)
			}
		}
	}
}

// check ends the process at an error. That loses nothing: the next one continues at the last commit.
func check(what string, err error) {
	if err != nil {
		log.Fatalf("%s: %v", what, err)
	}
}
