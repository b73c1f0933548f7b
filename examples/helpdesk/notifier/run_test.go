package main

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

const soon = 6500 * time.Millisecond // after the first attempt, and before a retry

// To the notifier, a closed tab, a frozen one and a lost network are the same: no receipt comes.
func TestAnUnconfirmedCommentIsPushedOnceWithin20Seconds(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.register("ben/laptop")
		d.comment(1)
		d.expect(4 * time.Second)
		d.expect(16*time.Second, "ben/phone", "ben/laptop")
		d.expect(time.Minute)
	})
}

func TestNoPushForASeenComment(t *testing.T) {
	deskTest(t, func(d *desk) {
		first, second := d.comment(1), d.comment(1)
		time.Sleep(4 * time.Second)
		d.put("receipts", "ben/1", receipt{Comment: second})
		d.put("receipts", "ben/1", receipt{Comment: first}) // from a tab that was offline
		d.expect(time.Minute)

		// A receipt counts only for its user and its ticket.
		third := d.comment(1)
		d.put("receipts", "chloe/1", receipt{Comment: third})
		d.put("receipts", "ben/2", receipt{Comment: third})
		d.expect(soon, "ben/phone")
	})
}

func TestARestartSkipsNothingAndRepeatsNothing(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.comment(1)
		d.expect(soon, "ben/phone")
		d.comment(2) // is not yet due at the stop
		time.Sleep(time.Second)
		d.stop()
		d.comment(3)
		d.expect(time.Hour)
		d.start()
		d.expect(soon, "ben/phone", "chloe/phone")
		d.expectBodies("anna: text 1", "anna: text 2", "anna: text 3")

		d.stop()
		d.put("receipts", "ben/1", receipt{Comment: d.comment(1)})
		time.Sleep(time.Hour)
		d.start(kgo.FetchMaxBytes(1)) // The topics then arrive one after the other.
		d.expect(time.Minute)
	})
}

func TestAPushThatAStopInterruptsIsRepeated(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.answer("ben/phone", hang)
		d.comment(1)
		d.expect(soon, "ben/phone")
		d.stop()
		d.answer("ben/phone", nil)
		d.start()
		d.expect(soon, "ben/phone")
	})
}

func TestHistoryIsNotPushed(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.stop()
		d.comment(3)
		time.Sleep(maxAge + time.Minute)
		d.comment(1)
		d.comment(1)
		d.put("comments", "99", comment{ID: 99, Ticket: 1, Author: "ben", Text: "his own", Created: time.Now()})
		d.put("comments", strconv.Itoa(d.comment(2)), nil)
		time.Sleep(time.Minute)
		d.register("ben/new")
		d.start()
		d.expect(time.Minute, "ben/phone")
		d.expectBodies("anna: text 3")
	})
}

func TestABusyTicketIsPushedToo(t *testing.T) {
	deskTest(t, func(d *desk) {
		for range 3 {
			d.comment(1)
			time.Sleep(2 * time.Second)
		}
		d.expect(0, "ben/phone")
	})
}

// Access ends while a retry waits, which is the longest time between a comment and its push.
func TestNoPushAfterAccessHasEnded(t *testing.T) {
	for name, end := range map[string]func(*desk){
		"logout":       func(d *desk) { d.put("devices", "ben/phone", nil) },
		"removed":      func(d *desk) { d.put("members", "ben/billing", nil) },
		"ticket moved": func(d *desk) { d.put("tickets", "1", ticket{Team: "technical", Assignee: "ben"}) },
		"unassigned":   func(d *desk) { d.put("tickets", "1", ticket{Team: "billing"}) },
		"ticket gone":  func(d *desk) { d.put("tickets", "1", nil) },
	} {
		t.Run(name, func(t *testing.T) {
			deskTest(t, func(d *desk) {
				d.answer("ben/phone", status(http.StatusTooManyRequests, "Retry-After", "10"))
				d.comment(1)
				d.expect(soon, "ben/phone")
				end(d)
				d.comment(1)
				d.expect(time.Minute)
			})
		})
	}
}

func TestAGoneDeviceIsForgotten(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.register("ben/laptop")
		d.register("ben/tablet")
		d.answer("ben/phone", status(http.StatusGone))
		d.answer("ben/tablet", status(http.StatusNotFound))
		d.comment(1)
		d.expect(soon, "ben/phone", "ben/laptop", "ben/tablet")
		d.comment(1)
		d.expect(time.Minute, "ben/laptop")
		if d.isRegistered("ben/phone") || d.isRegistered("ben/tablet") || !d.isRegistered("ben/laptop") {
			d.Error("Kafka must have the laptop alone")
		}
	})
}

func TestRetryAfterHoldsUpOnlyItsDevice(t *testing.T) {
	for name, header := range map[string]func() string{
		"seconds": func() string { return "120" },
		"date":    func() string { return time.Now().Add(125 * time.Second).UTC().Format(http.TimeFormat) },
	} {
		t.Run(name, func(t *testing.T) {
			deskTest(t, func(d *desk) {
				d.answer("ben/phone", status(http.StatusTooManyRequests, "Retry-After", header()))
				d.comment(1)
				d.expect(soon, "ben/phone")
				d.answer("ben/phone", nil)
				d.comment(2)
				d.comment(3)
				d.expect(soon, "chloe/phone")
				d.stop()
				d.start()
				d.expect(105 * time.Second)
				d.expect(15*time.Second, "ben/phone", "ben/phone")
			})
		})
	}
}

func TestFailuresAreRetriedWithBackoff(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.answer("ben/phone", status(http.StatusInternalServerError))
		d.comment(1)
		d.expect(30*time.Second, "ben/phone", "ben/phone", "ben/phone", "ben/phone") // with waits of 2, 4 and 8 seconds
		d.answer("ben/phone", nil)
		d.expect(time.Minute, "ben/phone")
	})
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func TestASilentServiceHoldsUpNobodyElse(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.answer("ben/phone", hang)
		d.comment(1)
		d.comment(2)
		d.expect(soon, "ben/phone")
		d.comment(3)
		d.expect(soon, "chloe/phone")
	})
}

func TestRequestsAreBoundedAndTheRestFollows(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.stop()
		for i := range maxSending + 20 {
			user := fmt.Sprint("user", i)
			d.put("tickets", strconv.Itoa(100+i), ticket{Team: "billing", Assignee: user})
			d.put("members", user+"/billing", struct{}{})
			d.register(user + "/phone")
			d.answer(user+"/phone", func(http.ResponseWriter, *http.Request) { time.Sleep(5 * time.Second) })
			d.comment(100 + i)
		}
		time.Sleep(soon)
		d.start()
		for _, want := range []int{maxSending, maxSending + 20, maxSending + 20, maxSending + 20} {
			time.Sleep(4 * time.Second)
			d.mu.Lock()
			if len(d.requests) != want {
				d.Errorf("%d requests, want %d", len(d.requests), want)
			}
			d.mu.Unlock()
		}
	})
}

func TestAUserKeepsTheNewestDevices(t *testing.T) {
	deskTest(t, func(d *desk) {
		var newest []string
		for i := range maxDevices {
			time.Sleep(time.Second)
			newest = append(newest, fmt.Sprint("ben/", i))
			d.register(newest[i])
		}
		d.comment(1)
		d.expect(soon, newest...)
		if d.isRegistered("ben/phone") {
			d.Error("Kafka still has the oldest device")
		}
	})
}

func TestCommentsAndProgressAreBounded(t *testing.T) {
	now, tables := time.Now(), newTables()
	d := &desk{T: t}
	for id := range 3 * maxComments {
		tables.apply(d.record("comments", strconv.Itoa(id), comment{ID: id, Ticket: 1, Created: now}), now)
	}
	tables.apply(progressRecord("ben/phone", progress{Comments: map[int]int{1: 7}}), now)
	confirmed := d.record("receipts", "ben/1", receipt{Comment: 5})
	confirmed.Timestamp = now
	tables.apply(confirmed, now)
	if tables.prune(now); len(tables.comments[1]) != maxComments || len(tables.pushed) != 1 || len(tables.receipts) != 1 {
		t.Errorf("%d comments, the progress %v and the receipts %v are kept", len(tables.comments[1]), tables.pushed, tables.receipts)
	}
	if tables.prune(now.Add(maxAge + time.Second)); len(tables.comments)+len(tables.pushed)+len(tables.receipts) != 0 {
		t.Errorf("a day later it has %v, %v and %v", tables.comments, tables.pushed, tables.receipts)
	}
}

func TestOnlyListedServicesGetRequests(t *testing.T) {
	deskTest(t, func(d *desk) {
		other := d.listen("other")
		d.registerAt(other, "ben/unlisted")
		d.answer("ben/phone", status(http.StatusTemporaryRedirect, "Location", other+"/redirected"))
		d.comment(1)
		d.expect(soon, "ben/phone")
	})
}

func TestBadRecordsHoldUpNobody(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.put("devices", "ben/text", "text")
		d.put("devices", "ben/keys", map[string]string{"endpoint": d.service + "/ben/keys"})
		d.put("devices", "ben/large", strings.Repeat("x", maxDeviceBytes))
		d.put("receipts", "ben/1", "text")
		// JSON needs six bytes for each of these characters.
		long := strings.Repeat("<", 2000)
		d.put("tickets", "1", ticket{Team: "billing", Title: long, Assignee: "ben"})
		d.put("comments", "1", comment{ID: 1, Ticket: 1, Author: long, Text: long, Created: time.Now()})
		d.expect(soon, "ben/phone")
	})
}

// Neither partition ends with a record that a consumer gets.
func TestTransactionsAndRetentionDoNotStallIt(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.stop()
		kafkatest.NewTransactionalProducer(d.T, d.brokers, "test").Abort(d.record("members", "ben/billing", nil))
		expired := d.record("receipts", "ben/2", receipt{Comment: 1})
		d.producer.Produce(expired)
		if err := kafkatest.Admin(d.brokers).DeleteRecords(d.Context(), "receipts", expired.Partition, expired.Offset+1); err != nil {
			d.Fatal(err)
		}
		d.start()
		d.comment(1)
		d.expect(soon, "ben/phone")
	})
}
