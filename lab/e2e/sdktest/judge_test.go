package sdktest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// rule says what a channel of a topic has, and what it promises. Values are unique in a topic.
type rule struct {
	channel string
	has     func(*kafkatest.Record) bool
	// exact: an SDK always recovers. Otherwise it may fail to, and then gets the newest record of
	// each key first, whether it had that or not.
	exact bool
}

// aKey, onePartition and allKeys are the channels that there are for a topic.
func aKey(topic, key string) rule {
	return rule{"/" + topic + "/" + key, func(r *kafkatest.Record) bool { return string(r.Key) == key }, true}
}

func onePartition(topic string, partition int32) rule {
	return rule{fmt.Sprintf("%d:/%s/*", partition, topic), func(r *kafkatest.Record) bool { return r.Partition == partition }, true}
}

func allKeys(topic string) rule {
	return rule{"/" + topic + "/*", func(*kafkatest.Record) bool { return true }, false}
}

// row names the records that come in order with this one: those of its partition if the channel is
// exact, otherwise only those of its key, because older records of other keys may be missing.
func (c rule) row(r *kafkatest.Record) string {
	if c.exact {
		return fmt.Sprint("partition ", r.Partition)
	}
	return "key " + string(r.Key)
}

// judge compares what an SDK reported of a channel since before the first record with what Kafka
// has. It returns the first record that was lost, repeated or out of order as an error, and how
// many records have yet to come.
func (c rule) judge(events []event, records []kafkatest.Record) (missing int, err error) {
	type place struct {
		row string
		n   int
	}
	places, length := map[string]place{}, map[string]int{}
	for i := range records {
		if r := &records[i]; c.has(r) {
			row := c.row(r)
			places[string(r.Value)] = place{row, length[row]}
			length[row]++
		}
	}
	next := map[string]int{}
	restarted := map[string]bool{} // rows that may continue anywhere
	for i, e := range events {
		if e.Channel != c.channel {
			continue
		}
		switch {
		case e.Event == "unsubscribed":
			return 0, fmt.Errorf("%s: unsubscribed: %d %s", c.channel, e.Code, e.Reason)
		case e.Event == "subscribed" && e.WasRecovering && !e.Recovered:
			if c.exact {
				return 0, fmt.Errorf("%s: could not recover", c.channel)
			}
			for row := range length {
				restarted[row] = true
			}
		case e.Event == "publication":
			p, ok := places[string(e.Data)]
			if !ok {
				return 0, fmt.Errorf("%s: %s is no record of it", c.channel, e.Data)
			}
			if want := next[p.row]; p.n != want && !restarted[p.row] {
				return 0, fmt.Errorf("%s: record %d (%s) of %s instead of %d, after\n%s", c.channel, p.n, e.Data, p.row, want, c.last(events[:i]))
			}
			next[p.row] = p.n + 1
			delete(restarted, p.row)
		}
	}
	for row, n := range length {
		missing += n - next[row]
	}
	return missing, nil
}

// last describes the last events of the channel and of the connection.
func (c rule) last(events []event) string {
	var lines []string
	for _, e := range events {
		if e.Channel == c.channel || e.Channel == "" {
			lines = append(lines, fmt.Sprintf("%s %s %s", e.Event, e.Reason, e.Data))
		}
	}
	return strings.Join(lines[max(0, len(lines)-20):], "\n")
}

// complete waits until an SDK has everything, or something that it should not.
func (c rule) complete(t *testing.T, p *program, records []kafkatest.Record) {
	t.Helper()
	var err error
	eventually(t, p.name+" to have all of "+c.channel, func() bool {
		var missing int
		missing, err = c.judge(p.said(0), records)
		return missing == 0 || err != nil
	})
	if err != nil {
		t.Errorf("%s: %v", p.name, err)
	}
}

// judge finds records that are lost, repeated or out of order, and those of another channel.
func TestJudge(t *testing.T) {
	var records []kafkatest.Record
	for n := range 8 {
		records = append(records, kafkatest.Record{Partition: int32(n % 2), Key: fmt.Append(nil, "k", n%4), Value: fmt.Append(nil, n)})
	}
	for _, c := range []struct {
		rule    rule
		events  string // values of records; + is a subscription that recovered, - one that did not
		missing int
		want    string
	}{
		{aKey("t", "k1"), "1 + 5", 0, ""},
		{aKey("t", "k1"), "1", 1, ""},
		{aKey("t", "k1"), "5", 0, "instead of"},
		{aKey("t", "k1"), "1 + 1", 0, "instead of"},
		{aKey("t", "k1"), "1 - 5", 0, "could not recover"},
		{aKey("t", "k1"), "1 2", 0, "no record of it"},
		{onePartition("t", 1), "1 3 + 5 7", 0, ""},
		{onePartition("t", 1), "1 5 3 7", 0, "instead of"},
		{allKeys("t"), "0 1 2 3 4 5 6 7", 0, ""},
		{allKeys("t"), "1 0 + 2 3 4 5 7", 1, ""},
		{allKeys("t"), "0 1 - 5 4 6 7", 0, ""}, // without 2 and 3: newer ones of their keys came
		{allKeys("t"), "0 1 2 3 - 0 4 1 5 2 6 7", 0, ""},
		{allKeys("t"), "0 1 + 5 4 6 7", 0, "instead of"},
		{allKeys("t"), "0 1 2 3 - 0 0", 0, "instead of"},
	} {
		var events []event
		for _, word := range strings.Fields(c.events) {
			e := event{Event: "publication", Channel: c.rule.channel, Data: json.RawMessage(word)}
			if word == "+" || word == "-" {
				e = event{Event: "subscribed", Channel: c.rule.channel, WasRecovering: true, Recovered: word == "+"}
			}
			events = append(events, e)
		}
		missing, err := c.rule.judge(events, records)
		if missing != c.missing || (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s, events %s: %d missing, %v; want %d, %q", c.rule.channel, c.events, missing, err, c.missing, c.want)
		}
	}
}
