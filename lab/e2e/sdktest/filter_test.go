package sdktest

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// wanted is a filter for the SDKs. Every third record of Europe fits, and every record with a high
// total.
const wanted = `{"op":"or","nodes":[{"op":"and","nodes":[{"key":"region","cmp":"eq","val":"eu"},{"key":"value.third","cmp":"in","vals":["0"]}]},{"key":"value.total","cmp":"gte","val":"97"}]}`

// order is a record's value. region is its header.
type order struct {
	N     int `json:"n"`
	Third int `json:"third"`
	Total int `json:"total"`
}

func region(n int) string { return []string{"eu", "us"}[n%2] }

// fits reports whether a record fits the filter wanted.
func fits(r *kafkatest.Record) bool {
	var o order
	err := json.Unmarshal(r.Value, &o)
	return err == nil && (region(o.N) == "eu" && o.Third == 0 || o.Total >= 97)
}

func orderOf(topic string, n, keys int) *kafkatest.Record {
	value, _ := json.Marshal(order{n, n % 3, n * 7 % 100})
	return &kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "key-%d", n%keys), Value: value, Headers: []kgo.RecordHeader{{Key: "region", Value: []byte(region(n))}}}
}

// filtering returns the installed SDKs, without those that have no tags filter.
func filtering(t *testing.T) []sdk {
	t.Helper()
	usable := slices.DeleteFunc(installed(t), func(s sdk) bool { return s.name == "java" }) // the newest version in Maven Central has none
	if len(usable) == 0 {
		t.Skip("NOT RUN: no Centrifuge SDK with filters can be installed here")
	}
	return usable
}

// Each SDK with a tags filter gets the records that fit once and in order, though it is cut off and
// changes its node. These are the records that it would get without the filter, except those that
// do not fit.
func TestFilters(t *testing.T) {
	t.Parallel()
	usable := filtering(t)
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 3, nil)
	nodes := nodetest.Start(t, 3, kafka.Brokers(), topic)
	rules := []rule{aKey(topic, "key-1"), aKey(topic, "key-2"), onePartition(topic, 0), onePartition(topic, 2), allKeys(topic)}
	var channels []string
	for i := range rules {
		has := rules[i].has
		rules[i].has = func(r *kafkatest.Record) bool { return has(r) && fits(r) }
		channels = append(channels, rules[i].channel)
	}
	var programs []*program
	var gates []*gate
	for i, s := range usable {
		g := openGate(t, nodetest.Addresses(nodes), i)
		gates = append(gates, g)
		programs = append(programs, start(t, s, []string{"SDK_FILTER=" + wanted}, g.url(), channels...))
	}
	for _, p := range programs {
		eventually(t, p.name+" to subscribe", func() bool { return p.count(is("subscribed")) == len(channels) })
	}
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	n := 0
	write := func(records int) {
		for range records {
			producer.Produce(orderOf(topic, n, 7))
			n++
		}
	}
	for range cutsWanted(t) {
		write(40)
		before := make([]int, len(programs))
		for i, p := range programs {
			before[i] = p.count(is("connected"))
			gates[i].cut()
		}
		write(40)
		for i, p := range programs {
			eventually(t, p.name+" to come back", func() bool { return p.count(is("connected")) > before[i] })
		}
	}
	write(200)
	records := kafkatest.ReadCommitted(t, kafka.Brokers(), topic)
	for _, p := range programs {
		for _, r := range rules {
			r.complete(t, p, records)
		}
	}
}

// An app that keeps a filtered list ends up with exactly the records that fit, however often it was
// cut off or changed its filter.
func TestFilteredLists(t *testing.T) {
	t.Parallel()
	usable := filtering(t)
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 3, map[string]string{"cleanup.policy": "compact"})
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	n := 0
	write := func(records int) {
		for range records {
			producer.Produce(orderOf(topic, n, 23))
			n++
		}
	}
	write(50) // before there is a node
	nodes := nodetest.Start(t, 3, kafka.Brokers(), topic)
	channel := "/" + topic + "/*"
	var programs []*program
	var gates []*gate
	for i, s := range usable {
		for _, data := range []string{`{"state":true}`, `{"left":true}`} {
			g := openGate(t, nodetest.Addresses(nodes), i)
			gates = append(gates, g)
			p := start(t, s, []string{"SDK_DATA=" + data, "SDK_FILTER=" + wanted}, g.url(), channel)
			p.name += " with " + data
			programs = append(programs, p)
		}
	}
	complete := func(fits func(*kafkatest.Record) bool) {
		t.Helper()
		want := map[string]string{}
		for _, r := range kafkatest.ReadCommitted(t, kafka.Brokers(), topic) {
			if want["/"+topic+"/"+string(r.Key)] = string(r.Value); !fits(&r) {
				delete(want, "/"+topic+"/"+string(r.Key))
			}
		}
		for i, p := range programs {
			eventually(t, fmt.Sprintf("%s to have the list of what fits, of %d keys", p.name, len(want)), func() bool {
				events := p.said(0)
				if i%2 == 1 { // without a state, the app keeps what it has
					for i := range events {
						events[i].Recovered = true
					}
				}
				return maps.Equal(held(events, channel), want)
			})
		}
	}
	for _, p := range programs {
		eventually(t, p.name+" to subscribe", func() bool { return p.count(is("subscribed")) > 0 })
	}
	write(23) // each key once, so that the SDKs without a state know every key
	complete(fits)
	for range 3 {
		write(31)
		for _, g := range gates {
			g.cut()
		}
		write(17)
		complete(fits)
	}
	for _, p := range programs {
		p.command(t, "filter", channel, `{"key":"region","cmp":"eq","val":"us"}`)
		eventually(t, p.name+" to change its filter", func() bool {
			events := p.said(0)
			i := slices.IndexFunc(events, is("unsubscribed"))
			return i >= 0 && slices.ContainsFunc(events[i:], is("subscribed"))
		})
	}
	write(23)
	complete(func(r *kafkatest.Record) bool { return string(r.Headers[0].Value) == "us" })
}
