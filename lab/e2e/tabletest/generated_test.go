package tabletest

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// A shop writes change events of orders to an embedded Kafka, and knows its rows.
type shop struct {
	brokers   []string
	producer  *kafkatest.Producer
	random    *rand.Rand
	customers map[int]int // by order
	values    map[int]string
	changes   int
}

func newShop(t *testing.T) *shop {
	if os.Getenv("TIDEWIRE_TEST_EMBEDDED") == "off" {
		t.Skip("TIDEWIRE_TEST_EMBEDDED=off")
	}
	t.Parallel()
	brokers := kafkatest.Fake(t).Brokers()
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "orders", 3, 1, compacted); err != nil {
		t.Fatal(err)
	}
	return &shop{brokers, kafkatest.NewProducer(t, brokers), rand.New(rand.NewPCG(3, 8)), map[int]int{}, map[int]string{}, 0}
}

func (s *shop) start(t *testing.T, format string) *nodetest.Node {
	return nodetest.Start(t, 1, s.brokers, "orders", "TIDEWIRE_GROUPS=1", "TIDEWIRE_KAFKA_FORMATS=/ord.*/="+format,
		"TIDEWIRE_SUBJECTS=mine+state=orders:${value.customer}/${key}")[0]
}

func (s *shop) write(id int, value string) {
	s.producer.Produce(&kafkatest.Record{Topic: "orders", Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: []byte(value)})
}

// change inserts, moves and deletes orders. No tombstone follows a deletion. Its rows look like
// delete events, to a node that converts them twice.
func (s *shop) change() rows {
	for range 30 {
		id, before := s.random.IntN(12), "null"
		if row, ok := s.values[id]; ok {
			before = row
		}
		if s.changes++; s.random.IntN(3) == 0 && before != "null" {
			s.write(id, []string{"null", `{"before":` + before + `,"after":null,"op":"d"}`, before[:len(before)-1] + `,"__deleted":"true"}`}[s.random.IntN(3)])
			delete(s.values, id)
			continue
		}
		s.customers[id] = []int{7, 42}[s.random.IntN(2)]
		s.values[id] = fmt.Sprintf(`{"customer":%d,"op":"d","source":{"n":%d}}`, s.customers[id], s.changes)
		s.write(id, `{"schema":{"type":"struct"},"payload":{"before":`+before+`,"after":`+s.values[id]+`,"op":"u"}}`)
	}
	return s.rows()
}

func (s *shop) rows() rows {
	all := rows{}
	for id, row := range s.values {
		all[fmt.Sprint("/orders/", id)], all[fmt.Sprintf("/mine/%d/%d", s.customers[id], id)] = row, row
	}
	return all
}

var shopViews = []view{{subject: "/orders/*"}, {subject: "/orders/5"}, {subject: "/mine/42/*", wrong: onlyOf("42")}}

func TestGeneratedChanges(t *testing.T) {
	s := newShop(t)
	want := s.change() // the node reads these from Kafka
	node := s.start(t, "debezium")
	apps := openApps(t, node.Client, shopViews, want)
	for range 4 {
		apps.after(t, "changes", s.change)
	}
	apps.after(t, "a restart", func() rows {
		node.End(syscall.SIGTERM)
		defer node.Start(t)
		return s.change()
	})
}

func TestChangedFormatLeavesNoOldRows(t *testing.T) {
	s := newShop(t)
	// Both formats have the same keys, and use the same field of frames.
	s.write(1, `{"customer":42,"__deleted":"true"}`)
	s.write(2, `{"customer":42,"__deleted":"false"}`)
	node := s.start(t, "connect")
	deleted, kept := `{"customer":42,"__deleted":"true"}`, `{"customer":42,"__deleted":"false"}`
	apps := openApps(t, node.Client, shopViews, rows{"/orders/1": deleted, "/mine/42/1": deleted, "/orders/2": kept, "/mine/42/2": kept})
	apps.after(t, "another format", func() rows {
		node.End(syscall.SIGTERM)
		node.Env = append(node.Env, "TIDEWIRE_KAFKA_FORMATS=orders=debezium")
		node.Start(t)
		return rows{"/orders/2": `{"customer":42}`, "/mine/42/2": `{"customer":42}`}
	})
}

func TestWhatIsNoRow(t *testing.T) {
	s := newShop(t)
	s.write(1, `{"before":{"customer":7},"after":{"customer":42`)
	s.write(2, `{"source":{},"op":"t"}`)
	node := s.start(t, "debezium")
	openList(t, node.Client, view{subject: "/orders/*"}).await(t, "an unreadable event", rows{"/orders/1": "\x00\x00\x00\x00\x00"}, 0)
	eventually(t, "the node warns of the TRUNCATE", func() bool {
		// Topic and mapping also name the unreadable value, and the event that has a key but no row.
		warnings := node.Status().Warnings
		return len(warnings) == 5 && strings.Count(fmt.Sprint(warnings), "{orders the table of topic orders was truncated") == 1
	})

	client, err := tidewire.New(tidewire.Config{Nodes: []string{node.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	_, err = client.Publish(t.Context(), "/orders/3", tidewire.Message{Value: tidewire.JSON(1)})
	if refused := new(*tidewire.Error); !errors.As(err, refused) || (*refused).Code != tidewire.CodeBadRequest {
		t.Errorf("a publish: %v", err)
	}
}

// Both formats list the same positions. The ETag stayed the same, so browsers got 304 and kept the
// envelopes, with the rows before.
func TestChangedFormatChangesTheETag(t *testing.T) {
	s := newShop(t)
	s.write(1, `{"before":{"customer":7},"after":{"customer":42},"op":"u"}`)
	node := s.start(t, "connect")
	tag := func() (tag string) {
		eventually(t, "the state", func() bool {
			res, err := http.Get("http://" + node.Client + "/state?subject=/orders/*")
			if err != nil {
				return false
			}
			defer res.Body.Close()
			body, _ := io.ReadAll(res.Body)
			tag = res.Header.Get("ETag")
			return strings.Contains(string(body), `"customer":42`)
		})
		return tag
	}
	before := tag()
	node.End(syscall.SIGTERM)
	node.Env = append(node.Env, "TIDEWIRE_KAFKA_FORMATS=/ord.*/=debezium")
	node.Start(t)
	if tag() == before {
		t.Errorf("the ETag is still %s", before)
	}
}
