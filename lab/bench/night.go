package bench

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
)

// A nightCase is what one of the scenarios night-… measures.
type nightCase struct {
	values     nightValues
	isFollowed bool // A client reads the topic while it is written, so the cache has frames.
	isLimited  bool // The node has the memory of a container, and its cache is full.
	hasEdges   bool // The phones read from a new edge, which is of the other build if there is one.
}

// nightValues says what the records of a night contain. All begin with the stamp of value.go.
type nightValues uint8

const (
	nightOrders nightValues = iota
	nightRandom
	nightAvro // These are the same orders with a schema.
)

// nightScenarios returns the scenarios night-….
func nightScenarios() []Scenario {
	atMost := func(metric string, bound float64) Target {
		return Target{Metric: metric, Over: ServerOld, AtMost: true, Bound: bound}
	}
	night := func(name, about string, c nightCase, targets ...Target) Scenario {
		if !c.isLimited && !c.hasEdges {
			targets = append(targets, Target{Metric: "phones_s", Over: ServerOld, Bound: 0.8}, atMost("connect_cpu_ms", 1.1))
			for _, metric := range []string{
				"popular_cpu_ms", "history_cpu_ms", "deflate_cpu_ms", "search_cpu_ms",
				"first_topic_us", "topic_us", "topics_us", "filter_us", "conflate_us",
			} {
				targets = append(targets, atMost(metric, 1.5))
			}
		}
		return Scenario{
			Name: "night-" + name, group: "night", About: about + "; only on request", Clients: 10_000, Targets: targets,
			kind: kindNight, night: c, LocalOnly: true, together: true, forms: []string{ServerTidewire},
		}
	}
	return []Scenario{
		night("unread", "memory and reads of a cache with a night of orders that no client has followed", nightCase{},
			atMost("rss_mb", 0.3), atMost("lone_max_ms", 0.1)),
		night("followed", "the same if a client has followed the topic", nightCase{isFollowed: true}, atMost("rss_mb", 0.4)),
		night("random", "the same as night-unread with random letters", nightCase{values: nightRandom}, atMost("rss_mb", 0.5)),
		night("schema", "the same as night-unread with Avro", nightCase{values: nightAvro}),
		night("limit", "a full cache and a crowd on a node with 1 GiB of memory, as root", nightCase{isLimited: true}),
		night("edges", "an edge gets its cache from a voter of the other build", nightCase{hasEdges: true}),
		{
			Name: "night-live", group: "night", About: "peer-5000 with orders, which are packed after a long warm-up; only on request",
			Clients: 2000, Keys: 2000, Rate: 5000, kind: kindPeer, LocalOnly: true, together: true, hasOrders: true,
			Targets: []Target{atMost("cpu_record_us", 1.1), atMost("p99_ms", 1.5), {Metric: "missing", AtMost: true}},
		},
	}
}

// nightOrderSchema is the Avro schema of a nightOrder.
var nightOrderSchema = &written{kind: "AVRO", prefix: []byte{0, 0, 0, 0, 1}, schema: `{"type":"record","name":"Order","fields":[
	{"name":"t","type":"long"},{"name":"n","type":"string"},{"name":"id","type":"string"},{"name":"customer","type":"string"},
	{"name":"status","type":"string"},{"name":"total","type":"long"},
	{"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[
		{"name":"sku","type":"string"},{"name":"quantity","type":"long"},{"name":"price","type":"long"},
		{"name":"currency","type":"string"},{"name":"warehouse","type":"string"}]}}}]}`}

// A nightOrder has about 450 bytes as JSON, with two UUIDs and three items. It has no padding, so it compresses about
// as well as real JSON.
type nightOrder struct {
	t                    int64
	n                    uint64
	id, customer, status string
	total                int // It is below 10,000.
	items                [3]nightItem
}

type nightItem struct {
	sku, warehouse  string
	quantity, price int
}

func newNightOrder(t int64, n uint64, customer string) *nightOrder {
	o := &nightOrder{t: t, n: n, id: string(appendUUID(nil, 2, rand.Int())), customer: customer, total: rand.IntN(10_000)}
	o.status = []string{"open", "paid", "packed", "shipped", "delivered"}[rand.IntN(5)]
	for i := range o.items {
		o.items[i] = nightItem{
			sku: fmt.Sprintf("%012x", rand.Uint64()>>16), warehouse: []string{"north", "south", "east", "west"}[rand.IntN(4)],
			quantity: 1 + rand.IntN(5), price: rand.IntN(50_000),
		}
	}
	return o
}

func (o *nightOrder) json() []byte {
	v := fmt.Appendf(make([]byte, 0, 512), stampMark+`%d`+countMark+`%0*d","id":"%s","customer":"%s","status":"%s","total":%d,"items":[`,
		o.t, countDigits, o.n, o.id, o.customer, o.status, o.total)
	for _, it := range o.items {
		v = fmt.Appendf(v, `{"sku":"%s","quantity":%d,"price":%d,"currency":"EUR","warehouse":"%s"},`,
			it.sku, it.quantity, it.price, it.warehouse)
	}
	return append(v[:len(v)-1], "]}"...)
}

func (o *nightOrder) avro() []byte {
	v := append(make([]byte, 0, 256), nightOrderSchema.prefix...)
	add := func(numbers []int, texts ...string) {
		for _, n := range numbers {
			v = binary.AppendVarint(v, int64(n))
		}
		for _, text := range texts {
			v = append(binary.AppendVarint(v, int64(len(text))), text...)
		}
	}
	v = binary.AppendVarint(v, o.t)
	add(nil, string(appendDigits(nil, o.n, countDigits)), o.id, o.customer, o.status)
	add([]int{o.total, len(o.items)})
	for _, it := range o.items {
		add(nil, it.sku)
		add([]int{it.quantity, it.price}, "EUR", it.warehouse)
	}
	return append(v, 0) // An empty block ends the array.
}

// value returns record n of a customer, with the time t in unix nanoseconds.
func (kind nightValues) value(t int64, n uint64, customer string) []byte {
	switch kind {
	case nightAvro:
		return newNightOrder(t, n, customer).avro()
	case nightRandom:
		const letters, size = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ", 440
		v := appendValue(make([]byte, 0, 512), t, n, size)
		for i := MinSize - len(`"}`); i < size-len(`"}`); i++ {
			v[i] = letters[rand.IntN(len(letters))]
		}
		return fmt.Appendf(v[:len(v)-1], `,"total":%d}`, rand.IntN(10_000))
	default:
		return newNightOrder(t, n, customer).json()
	}
}
