package node

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// This tests the section "The current state" of docs/protocol.md. Clients get the newest record of
// each key, even from before the cluster started, and then each change, on any node.
func TestProtocolState(t *testing.T) {
	t.Parallel()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "orders", 2, map[string]string{"cleanup.policy": "compact"})
	k.create(t, "events", 1, nil)
	p := kafkatest.NewProducer(t, k.brokers)
	put := func(key string, value []byte) {
		p.Produce(&kafkatest.Record{Topic: "orders", Key: []byte(key), Value: value})
	}
	for i := range 20 {
		put(fmt.Sprintf("7/%d", i%5), fmt.Appendf(nil, "old%d", i))
	}
	put("7/3", nil)
	put("8/1", []byte("another's"))
	c := startCluster(t, k, 3, "orders,events", nil)
	c.waitIngested("orders")

	conn := dial(t, c.addr(0))
	held, older := map[string]string{}, 0
	follow := func(until string) (vector [][]uint64) {
		for {
			f := conn.next()
			switch {
			case f.Op == until:
				return f.At
			case f.Op != "msg":
				t.Fatalf("%+v", f)
			case f.Null:
				delete(held, f.Subject)
			default:
				if held[f.Subject] = *f.Text; f.Pos[1] == 0 {
					older++
				}
			}
		}
	}
	f := conn.ask(`"op":"sub","subject":"/orders/7/*","state":true`)
	if f.Op != "subbed" || !f.State || f.Recovered != nil {
		t.Fatalf("%+v", f)
	}
	at := follow("live")
	if older != 4 {
		t.Errorf("only %d records are older than the cluster: the test needs more", older)
	}
	want := "map[/orders/7/0:old15 /orders/7/1:old16 /orders/7/2:old17 /orders/7/4:old19]"
	if fmt.Sprint(held) != want {
		t.Errorf("at live the client has %v, want %s", held, want)
	}
	put("7/0", []byte("new"))
	if f := conn.want("msg"); f.Subject != "/orders/7/0" || *f.Text != "new" {
		t.Errorf("%+v", f)
	}

	// Another node sends what has changed meanwhile.
	put("7/4", nil)
	put("7/9", []byte("first"))
	c.waitIngested("orders")
	conn = dial(t, c.addr(1))
	f = conn.ask(`"op":"sub","subject":"/orders/7/*","state":true,"resume":%s`, text(at))
	if f.Op != "subbed" || !f.State || f.Recovered == nil || !*f.Recovered {
		t.Fatalf("%+v", f)
	}
	follow("live")
	if want := "map[/orders/7/0:new /orders/7/1:old16 /orders/7/2:old17 /orders/7/9:first]"; fmt.Sprint(held) != want {
		t.Errorf("after the interruption the client has %v, want %s", held, want)
	}
	conn.refused("no_state", `"op":"sub","subject":"/events/*","state":true`)
}

func text(vector [][]uint64) string {
	s := "["
	for i, at := range vector {
		if i > 0 {
			s += ","
		}
		s += fmt.Sprintf("[%d,%d,%d]", at[0], at[1], at[2])
	}
	return s + "]"
}
