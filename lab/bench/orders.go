package bench

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"strconv"
)

const (
	mappedTopic = "mine" // the mapping that gives each customer their orders
	ordersEach  = 50     // number of orders of a customer
	minOrder    = 100    // lowest value of Options.OrderSize
)

// orders are the records of the scenario state. Order i belongs to customer i % customers, so a
// customer's orders are spread over the whole topic. Its value depends only on i, so a list can be
// checked without storing anything.
type orders struct {
	customers int
	size      int // of a value, in bytes
	// mapped means that a key is only the order's UUID, so lists need a mapping. Else the customer's comes before it.
	mapped bool
	items  []string // there are enough that lz4 makes a batch about four times smaller
}

func newOrders(count, size int, mapped bool) *orders {
	o := &orders{customers: max(1, count/ordersEach), size: size, mapped: mapped, items: make([]string, 1<<14)}
	r := rand.New(rand.NewPCG(1, 1))
	for i := range o.items {
		o.items[i] = fmt.Sprintf(`{"sku":"%012x","quantity":%d,"price":%d.%02d,"currency":"EUR","warehouse":"north-%d"},`,
			r.Uint64()>>16, 1+r.IntN(5), r.IntN(500), r.IntN(100), r.IntN(9))
	}
	return o
}

func (o *orders) count() int { return o.customers * ordersEach }

// appendUUID appends a random UUID that only depends on a kind of thing and its number.
func appendUUID(b []byte, kind uint64, n int) []byte {
	var r rand.PCG
	r.Seed(kind, uint64(n))
	var id [16]byte
	binary.BigEndian.PutUint64(id[:], r.Uint64())
	binary.BigEndian.PutUint64(id[8:], r.Uint64())
	id[6] = id[6]&0x0f | 0x40 // version 4
	id[8] = id[8]&0x3f | 0x80
	for _, group := range [][]byte{id[:4], id[4:6], id[6:8], id[8:10]} {
		b = append(hex.AppendEncode(b, group), '-')
	}
	return hex.AppendEncode(b, id[10:])
}

func customerID(customer int) string { return string(appendUUID(nil, 1, customer)) }

// subject returns how the subject of an order ends.
func (o *orders) subject(i int) []byte {
	return appendUUID(append(appendUUID(make([]byte, 0, 80), 1, i%o.customers), '/'), 2, i)
}

func (o *orders) key(i int) []byte {
	if o.mapped {
		return appendUUID(make([]byte, 0, 40), 2, i)
	}
	return o.subject(i)
}

// numberMark precedes the number of an order in its value.
const numberMark = `","n":`

func (o *orders) value(i int) []byte {
	const note, end = `],"note":"`, `"}`
	r := rand.NewPCG(uint64(i), 2)
	v := appendUUID(append(make([]byte, 0, o.size), `{"customer":"`...), 1, i%o.customers)
	v = fmt.Appendf(v, numberMark+`%d,"total":%d,"items":[`, i, r.Uint64()%10000)
	for {
		item := o.items[r.Uint64()%uint64(len(o.items))]
		if len(v)+len(item)+len(note)+len(end) > o.size {
			break
		}
		v = append(v, item...)
	}
	v = append(bytes.TrimSuffix(v, []byte(",")), note...)
	for len(v) < o.size-len(end) {
		v = append(v, '.')
	}
	return append(v, end...)
}

// checkList returns an error unless a list has exactly the orders of a customer. list has the
// values by subject. Each subject must be prefix, the customer and the order.
func (o *orders) checkList(customer int, prefix string, list map[string][]byte) error {
	c := o.newCheck(customer, prefix)
	for subject, value := range list {
		if err := c.order(subject, value); err != nil {
			return err
		}
	}
	return c.whole()
}

// A listCheck is checkList for one order after the other.
type listCheck struct {
	*orders
	customer int
	prefix   string
	seen     uint64 // a bit for each of the customer's orders
}

func (o *orders) newCheck(customer int, prefix string) listCheck {
	return listCheck{orders: o, customer: customer, prefix: prefix}
}

func (c *listCheck) order(subject string, value []byte) error {
	_, number, _ := bytes.Cut(value, []byte(numberMark))
	number, _, _ = bytes.Cut(number, []byte(","))
	i, err := strconv.Atoi(string(number))
	switch {
	case err != nil || i < 0 || i >= c.count() || i%c.customers != c.customer || subject != c.prefix+string(c.subject(i)):
		return fmt.Errorf("the list of customer %d has %s, which is none of their orders", c.customer, subject)
	case !bytes.Equal(value, c.value(i)):
		return fmt.Errorf("the list of customer %d has a wrong value for %s: %.100s", c.customer, subject, value)
	}
	c.seen |= 1 << (i / c.customers)
	return nil
}

func (c *listCheck) whole() error {
	if n := bits.OnesCount64(c.seen); n != ordersEach {
		return fmt.Errorf("the list of customer %d has %d orders, not %d", c.customer, n, ordersEach)
	}
	return nil
}
