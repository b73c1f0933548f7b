package bench

import (
	"encoding/json"
	"testing"
)

func TestOrdersAreJSONOfTheGivenSize(t *testing.T) {
	for _, size := range []int{minOrder, 171, 1000} {
		o := newOrders(100_000_000, size)
		for _, i := range []int{0, 1, o.count() - 1} {
			var got struct{ Customer int }
			v := o.value(i)
			if err := json.Unmarshal(v, &got); err != nil || len(v) != size || got.Customer != i%o.customers {
				t.Errorf("order %d has %d bytes, want %d: %s: %v", i, len(v), size, v, err)
			}
		}
	}
}

func TestAWrongListIsNoticed(t *testing.T) {
	o := newOrders(1000, 1000) // customer 7 has the orders 7, 27, …, 987
	swap := func(subject string, order int) func(map[string][]byte) {
		return func(list map[string][]byte) { delete(list, "/t/7/27"); list[subject] = o.value(order) }
	}
	for name, change := range map[string]func(map[string][]byte){
		"right":            func(map[string][]byte) {},
		"missing":          func(list map[string][]byte) { delete(list, "/t/7/27") },
		"wrong value":      swap("/t/7/27", 47),
		"another customer": swap("/t/8/28", 28),
		"never written":    swap("/t/7/1007", 1007),
		"twice":            swap("/t/7/047", 47),
		"in another topic": swap("/u/7/27", 27),
		"no number":        swap("/t/7/x", 27),
	} {
		list := map[string][]byte{}
		for i := 7; i < o.count(); i += o.customers {
			list["/t/"+string(o.key(i))] = o.value(i)
		}
		change(list)
		if err := o.checkList(7, "/t/", list); (err == nil) != (name == "right") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
