package tabletest

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

var compacted = map[string]string{"cleanup.policy": "compact"}

type order struct {
	customer int64
	amount   float64 // 0: the order is deleted
}

// streamsModel computes what Tables.java does.
type streamsModel struct {
	prefix  string
	orders  map[string]order
	minutes map[string]int
	visits  map[int64][]int64 // the times of each customer's writes, which are all in one session
}

func (m *streamsModel) write(id string, o order, at int64) {
	if o.amount == 0 {
		delete(m.orders, id)
		return
	}
	m.orders[id] = o
	m.minutes[fmt.Sprintf("%s/%d", id, at-at%60_000)]++
	m.visits[o.customer] = append(m.visits[o.customer], at)
}

func (m *streamsModel) rows() rows {
	all, counts, totals := rows{}, map[int64]int{}, map[int64]float64{}
	for _, o := range m.orders {
		counts[o.customer]++
		totals[o.customer] += o.amount
	}
	for customer, n := range counts {
		all[fmt.Sprintf("/%s-counts/%d", m.prefix, customer)] = strconv.Itoa(n)
		all[fmt.Sprintf("/%s-totals/%d", m.prefix, int32(customer))] = fmt.Sprint(totals[customer])
	}
	for key, n := range m.minutes {
		all[fmt.Sprintf("/%s-minutes/%s", m.prefix, key)] = strconv.Itoa(n)
		all[fmt.Sprintf("/%s-store-changelog/%s", m.prefix, key)] = strconv.Itoa(n)
	}
	for customer, times := range m.visits {
		all[fmt.Sprintf("/%s-visits/%d/%d/%d", m.prefix, customer, times[0], times[len(times)-1])] = strconv.Itoa(len(times))
	}
	return all
}

func TestKafkaStreams(t *testing.T) {
	installed(t)
	t.Parallel()
	kafka, prefix := kafkatest.Shared(t, "4"), kafkatest.Topic(t)
	kafka.CreateTopic(prefix+"-orders", 1, nil)
	// One customer's subject too: its text would select another partition than its bytes have.
	views := []view{{subject: "/" + prefix + "-counts/42"}, {subject: "/" + prefix + "-counts/7"}, {subject: "/" + prefix + "-minutes/a/*"}}
	var topics []string
	for _, name := range []string{"counts", "totals", "minutes", "visits"} {
		kafka.CreateTopic(prefix+"-"+name, 3, compacted)
		topics, views = append(topics, prefix+"-"+name), append(views, view{subject: "/" + prefix + "-" + name + "/*"})
	}
	changelog := prefix + "-store-changelog" // Kafka Streams wants as many partitions as its input has
	kafka.CreateTopic(changelog, 1, compacted)
	topics = append(topics, changelog)
	views = append(views, view{subject: "/" + changelog + "/*"})
	nodetest.Program(t, "Kafka Streams", exec.Command(runner, "streams", strings.Join(kafka.Brokers(), ","), t.TempDir(), prefix))
	formats := "P-counts=long,P-counts/key=long,P-totals=double,P-totals/key=int,P-minutes=int,P-minutes/key=windowed,P-visits=long,P-visits/key=session:long," +
		"P-store-changelog=long,P-store-changelog/key=windowed-changelog"
	node := nodetest.Start(t, 1, kafka.Brokers(), strings.Join(topics, ","), "TIDEWIRE_GROUPS=1",
		"TIDEWIRE_KAFKA_FORMATS="+strings.ReplaceAll(formats, "P", prefix))[0]

	model := &streamsModel{prefix, map[string]order{}, map[string]int{}, map[int64][]int64{}}
	apps, producer := openApps(t, node.Client, views, rows{}), kafkatest.NewProducer(t, kafka.Brokers())
	at := time.Now().Add(-time.Hour)
	type write struct {
		id string
		order
	}
	for _, step := range []struct {
		what   string
		writes []write
	}{
		{"insert", []write{{"a", order{42, 9.5}}, {"b", order{42, 0.25}}, {"c", order{7, 3}}, {"d", order{-1, 1}}}},
		{"update", []write{{"a", order{42, 100.75}}}},
		{"move to another customer", []write{{"b", order{7, 0.25}}}},
		{"delete", []write{{"a", order{}}}},
		{"a changed key", []write{{"c", order{}}, {"e", order{7, 3}}}},
		{"a customer beyond 32 bits", []write{{"f", order{1<<53 + 3, -2.5}}}},
	} {
		apps.after(t, step.what, func() rows {
			for _, w := range step.writes {
				at = at.Add(11 * time.Second)
				r := &kgo.Record{Topic: prefix + "-orders", Key: []byte(w.id), Timestamp: at}
				if w.amount != 0 {
					r.Value = fmt.Append(nil, w.customer, w.amount)
				}
				producer.Produce(r)
				model.write(w.id, w.order, at.UnixMilli())
			}
			return model.rows()
		})
	}
}
