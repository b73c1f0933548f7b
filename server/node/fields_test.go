package node

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/fields/fieldstest"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

func fieldLists(t *testing.T, texts map[string]string) *fields.Projections {
	lists := map[string]*fields.List{}
	for topic, text := range texts {
		var err error
		if lists[topic], err = fields.ParseList(text); err != nil {
			t.Fatal(err)
		}
	}
	return fields.NewProjections(lists, nil, nil)
}

// A cutTable is the topic orders and its mapping mine, each with a generated list of fields.
type cutTable struct {
	t     *testing.T
	c     *aCluster
	g     fieldstest.Generator
	lists map[string]string
	rows  map[string][]byte // by key
	// events: the rows are written as Debezium's change events.
	events bool
}

// write writes records. The mapping gives objects two subjects, by a field that no list shows. Some are
// so long that the cache holds them once for both.
func (x *cutTable) write(n int) {
	var records []*kafkatest.Record
	for range n {
		key := fmt.Sprint(x.g.IntN(30))
		value := x.g.Value(x.lists["orders"] + "|" + x.lists["mine"])
		if _, ok := fieldstest.Cut("", value); ok {
			long := strings.Repeat(fieldstest.Hidden, 4000*(x.g.IntN(8)/7))
			start, rest, _ := bytes.Cut(value, []byte("{"))
			if rest[0] != '}' {
				rest = append([]byte(","), rest...)
			}
			value = fmt.Appendf(nil, `%s{"to":["x","y"],"long":"%s"%s`, start, long, rest)
		}
		if x.g.IntN(10) == 0 {
			value = nil
		}
		if x.rows[key] = value; x.events {
			value = changeEvent(value)
		}
		records = append(records, &kafkatest.Record{Topic: "orders", Key: []byte(key), Value: value,
			Headers: []kgo.RecordHeader{{Key: "open", Value: []byte("yes")}, {Key: "margin", Value: []byte(fieldstest.Hidden)}}})
	}
	kafkatest.NewProducer(x.t, x.c.kafka.brokers).Produce(records...)
	x.c.waitIngested("orders")
}

// changeEvent returns the event that makes a row. Before it, the row was another customer's.
func changeEvent(row []byte) []byte {
	const before = `{"before":{"to":["x"],"a":"` + fieldstest.Hidden + `"},`
	if _, ok := fieldstest.Cut("", row); !ok {
		return []byte(before + `"after":null,"op":"d"}`)
	}
	return fmt.Appendf(nil, before+`"after":%s,"op":"u"}`, fields.JSON(row))
}

// want returns the list that clients of a topic must have, by subject.
func (x *cutTable) want(topic string) map[string]string {
	list := map[string]string{}
	for key, value := range x.rows {
		if cut, ok := fieldstest.Cut(x.lists[topic], value); ok && topic == "mine" {
			list["/mine/x/"+key], list["/mine/y/"+key] = cut, cut
		} else if ok {
			list["/orders/"+key] = cut
		}
	}
	return list
}

// apply applies frames to a list. No frame may have anything hidden.
func (x *cutTable) apply(list map[string]string, frames ...[]byte) map[string]string {
	x.t.Helper()
	for _, text := range frames {
		f := parse(x.t, text)
		if bytes.Contains(text, []byte(fieldstest.Hidden)) || f.Text != nil || f.B64 != nil || f.Data != nil && f.Headers["open"] != "yes" {
			x.t.Fatalf("with %v a client got %.500s", x.lists, text)
		}
		if f.Null {
			delete(list, f.Subject)
		} else if f.Op == "msg" {
			list[f.Subject] = fieldstest.Normal(f.Data)
		}
	}
	return list
}

func (x *cutTable) same(path string, got, want map[string]string) {
	x.t.Helper()
	if !maps.Equal(got, want) {
		x.t.Fatalf("%s, with %v:\n got %v\nwant %v", path, x.lists, got, want)
	}
}

// untilLive returns the frames before live.
func untilLive(k *talk) (frames [][]byte) {
	for {
		b := k.bytes()
		if parse(k.t, b).Op == "live" {
			return frames
		}
		frames = append(frames, b)
	}
}

func (x *cutTable) get(addr, path string) (http.Header, [][]byte) {
	x.t.Helper()
	res, err := http.Get("http://" + addr + path)
	if err != nil {
		x.t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	var records []json.RawMessage
	text, _ := io.ReadAll(res.Body)
	if err := json.Unmarshal(text, &records); err != nil {
		x.t.Fatalf("%s: %d %s", path, res.StatusCode, text)
	}
	var frames [][]byte
	for _, r := range records {
		if frames = append(frames, r); strings.HasPrefix(path, "/state") && parse(x.t, r).Null {
			x.t.Fatalf("%s has %s", path, r)
		}
	}
	return res.Header, frames
}

// checkLists asks a node for a topic's list in every way.
func (x *cutTable) checkLists(addr, topic string) {
	x.t.Helper()
	want, subject := x.want(topic), "/"+topic+"/*"
	_, frames := x.get(addr, "/state?subject="+subject)
	x.same("/state", x.apply(map[string]string{}, frames...), want)

	for _, order := range []string{"key", "-key", "-changed"} {
		pages := map[string]string{}
		for after, more := "", true; more; {
			head, frames := x.get(addr, "/state?limit=7&subject="+subject+"&order="+order+after)
			x.apply(pages, frames...)
			after, more = "&after="+url.QueryEscape(head.Get("Tidewire-Next")), head.Get("Tidewire-Next") != ""
		}
		x.same("pages by "+order, pages, want)
	}
	for _, how := range []string{`,"state":true`, `,"state":true,"limit":100,"order":"-key"`} {
		k := dial(x.t, addr)
		k.sub(subject, how)
		x.same("sub"+how, x.apply(map[string]string{}, untilLive(k)...), want)
		_ = k.c.CloseNow()
	}

	res, err := http.Get("http://" + addr + "/sse?state=true&subject=" + subject)
	if err != nil {
		x.t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	streamed := map[string]string{}
	for lines := bufio.NewScanner(res.Body); lines.Scan() && !strings.Contains(lines.Text(), `"op":"live"`); {
		if data, ok := bytes.CutPrefix(lines.Bytes(), []byte("data:")); ok {
			x.apply(streamed, data)
		}
	}
	x.same("/sse", streamed, want)
}

// checkFilters compares the answers for filters with what they say of the model's values. So no answer
// depends on a hidden field.
func (x *cutTable) checkFilters(addr, topic string) {
	x.t.Helper()
	texts := []string{"to[*]=x", "!long", "header.margin", "header.open=yes"}
	for range 12 {
		texts = append(texts, x.g.Name()+x.g.One("", "^="+fieldstest.Hidden, "^="+fieldstest.Shown, "!="+fieldstest.Hidden+"1"))
	}
	for _, text := range texts {
		f, err := filter.Parse(text)
		if err != nil {
			x.t.Fatal(err)
		}
		want := x.want(topic)
		maps.DeleteFunc(want, func(_, value string) bool {
			return !f.Test([]byte(`{"subject":"/t/k","data":` + value + `,"headers":{"open":"yes"}}`))
		})
		_, frames := x.get(addr, "/state?subject=/"+topic+"/*&filter="+url.QueryEscape(text)+x.g.One("", "&limit=100"))
		x.same("the filter "+text, x.apply(map[string]string{}, frames...), want)
	}
}

func (x *cutTable) checkSDK(l *sdkList, addr, topic string) {
	x.t.Helper()
	l.connect(addr)
	l.settle()
	_ = l.ws.CloseNow()
	held := maps.Clone(l.held)
	for subject, value := range held {
		held[subject] = fieldstest.Normal([]byte(value))
	}
	x.same("an SDK", held, x.want(topic))
}

// With generated rows and lists of fields, clients of voters and of an edge node get on every path what
// a model says. After a restart with other lists no client keeps what it had.
func TestOnlyListedFieldsOnEveryPath(t *testing.T) {
	t.Parallel()
	for seed := range uint64(race.Less(2, 1)) {
		simnet.Bubble(t, func(t *testing.T) { onlyListedFields(t, seed, nil) })
	}
}

// The same holds for the rows in Debezium's events, and no path shows the row before.
func TestOnlyListedFieldsOfChangeEvents(t *testing.T) {
	setEnv(t, map[string]string{"TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_KAFKA_FORMATS": "orders=debezium"})
	c, err := config.FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	simnet.Bubble(t, func(t *testing.T) { onlyListedFields(t, 2, c.Records) })
}

func onlyListedFields(t *testing.T, seed uint64, debezium *config.RecordFormats) {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "orders", 2, compacted)
	x := &cutTable{t: t, g: fieldstest.New(seed), rows: map[string][]byte{}, events: debezium != nil}
	x.lists = map[string]string{"orders": x.g.List() + "|header.open", "mine": x.g.List() + "|header.open"}
	mine, err := bridge.ParseMapping("mine+state=orders:${to[*]}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	const ttl = 20 * time.Second
	x.c = startCluster(t, k, 3, "orders", func(cfg *config.Config) {
		withEdges(cfg)
		cfg.Records = debezium
		cfg.Groups, cfg.CacheTTL, cfg.Mappings, cfg.Fields = 1, ttl, []*bridge.Mapping{mine}, fieldLists(t, x.lists)
	})
	c, live, starts := x.c, map[string]*talk{}, map[string]string{}
	for topic := range x.lists {
		live[topic] = dial(t, c.addr(0))
		at, _ := json.Marshal(live[topic].sub("/"+topic+"/*", "").At)
		starts[topic] = `,"resume":` + string(at)
		untilLive(live[topic])
	}
	x.write(80)
	c.addEdge("e1") // it copies a voter's cache
	resume := func(path string) {
		for topic, start := range starts {
			for _, node := range []int{1, 3} {
				k := dial(t, c.addr(node))
				k.sub("/"+topic+"/*", start)
				got, want := x.apply(map[string]string{}, untilLive(k)...), x.want(topic)
				if topic == "mine" { // only a state says what has left a mapping long ago
					maps.DeleteFunc(got, func(subject, _ string) bool { return want[subject] == "" })
				}
				x.same(path, got, want)
				_ = k.c.CloseNow()
			}
		}
	}
	resume("a resume from the cache")
	sdks := map[string]*sdkList{}
	for _, topic := range []string{"orders", "mine"} {
		// The ping waits until the backlog has been read, because its answer would overtake that.
		got := map[string]string{}
		time.AfterFunc(time.Second, func() { live[topic].raw(`{"op":"ping","id":99}`) })
		for b := live[topic].bytes(); parse(t, b).Op != "pong"; b = live[topic].bytes() {
			x.apply(got, b)
		}
		x.same("live", got, x.want(topic))
		_ = live[topic].c.CloseNow()
		for _, node := range []int{2, 3} {
			if topic == "orders" || node != 3 { // a new node has no history of a mapping with state
				_, frames := x.get(c.addr(node), "/history?limit=1000&subject=/"+topic+"/*")
				x.same("/history", x.apply(map[string]string{}, frames...), x.want(topic))
			}
			x.checkLists(c.addr(node), topic)
			x.checkFilters(c.addr(node), topic)
		}
	}
	time.Sleep(2 * ttl)
	if n := c.nodes[1].node.store.Stats().Records; n > 0 {
		t.Fatalf("the cache still has %d records", n)
	}
	resume("a replay from Kafka")

	x.write(20) // so that these clients have positions which no node doubts
	holders, tags := map[string]*stateClient{}, map[string]string{}
	for topic := range x.lists {
		sdks[topic] = &sdkList{t: t, request: cf.SubscribeRequest{Channel: "/" + topic + "/*", Flag: 1, Data: []byte(`{"state":true}`)}}
		x.checkSDK(sdks[topic], c.addr(3), topic)
		holders[topic] = holdState(t, "/"+topic+"/*", c.addr)
		head, _ := x.get(c.addr(0), "/state?subject=/"+topic+"/*")
		tags[topic] = head.Get("ETag")
	}
	time.Sleep(time.Second)
	x.lists["orders"], x.lists["mine"] = x.lists["mine"], x.lists["orders"]
	for i, n := range c.nodes {
		c.stop(i)
		n.cfg.Fields = fieldLists(t, x.lists)
		c.start(i)
		c.waitReady()
	}
	time.Sleep(ttl)
	for _, topic := range []string{"orders", "mine"} {
		x.checkSDK(sdks[topic], c.addr(1), topic)
		x.checkLists(c.addr(0), topic)
		if head, _ := x.get(c.addr(0), "/state?subject=/"+topic+"/*"); head.Get("ETag") == tags[topic] {
			t.Errorf("the ETag of %s is the one from before the change", topic)
		}
		held := map[string]string{}
		holders[topic].mu.Lock()
		for subject, r := range holders[topic].held {
			if r.value != "" {
				held[subject] = fieldstest.Normal([]byte(r.value))
			}
		}
		holders[topic].mu.Unlock()
		x.same("a client that was connected during the change", held, x.want(topic))
	}
}

// A value with a schema is cut after it was decoded, one that cannot be decoded goes to nobody, and
// descriptions have only the listed fields.
func TestFieldsOfValuesWithSchemas(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, fieldsOfValuesWithSchemas)
}

func fieldsOfValuesWithSchemas(t *testing.T) {
	r := newRegistry()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 1, nil)
	c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
		openForPublishing(t, topic)(cfg)
		cfg.Formats, cfg.Fields = map[string]native.Format{topic: native.FormatSchema}, fieldLists(t, map[string]string{topic: "state"})
		cfg.Registry = r.config()
	})
	var model string
	eventually(t, "the registry to answer in time", func() bool {
		res, text := httpDo(t, c, http.MethodGet, "/asyncapi.json", nil, nil)
		model = string(text)
		return res.StatusCode == http.StatusOK
	})
	if !strings.Contains(model, `"o":{"additionalProperties":false,"type":"object"}`) || strings.Count(model, `"data":{"$ref":"#/components/schemas/o"}`) != 1 {
		t.Errorf("the type has the field id, or is that of publishes: %s", model)
	}
	conn := dial(t, c.addr(0))
	conn.sub("/"+topic+"/*", "")
	conn.want("live")
	p := kafkatest.NewProducer(t, k.brokers)
	p.Produce(&kafkatest.Record{Topic: topic, Value: written(1, 14, 2)}, &kafkatest.Record{Topic: topic, Value: written(5, 1)})
	for _, want := range []string{`"data":{"state":"PAID"}}`, `"null":true,"left":true}`} {
		if b := conn.bytes(); !strings.HasSuffix(string(b), want) {
			t.Errorf("%s, want %s", b, want)
		}
	}
	eventually(t, "a warning", func() bool { _, status := c.nodes[0].ask("/status"); return strings.Contains(status, "goes to nobody") })
}
