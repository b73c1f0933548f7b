package bench

import (
	"encoding/json"
	"testing"
)

func TestOrdersAreJSONOfTheGivenSize(t *testing.T) {
	for _, size := range []int{minOrder, 171, 1000} {
		o := newOrders(100_000_000, size, true)
		for _, i := range []int{0, 1, o.count() - 1} {
			var got struct{ Customer string }
			v := o.value(i)
			if err := json.Unmarshal(v, &got); err != nil || len(v) != size || got.Customer != customerID(i%o.customers) {
				t.Errorf("order %d has %d bytes, want %d: %s: %v", i, len(v), size, v, err)
			}
		}
	}
}

func TestAWrongListIsNoticed(t *testing.T) {
	o := newOrders(1000, 1000, false) // customer 7 has the orders 7, 27, …, 987
	subject := func(order int) string { return "/t/" + string(o.subject(order)) }
	swap := func(by string, value []byte) func(map[string][]byte) {
		return func(list map[string][]byte) { delete(list, subject(27)); list[by] = value }
	}
	for name, change := range map[string]func(map[string][]byte){
		"right":            func(map[string][]byte) {},
		"missing":          func(list map[string][]byte) { delete(list, subject(27)) },
		"another's value":  swap(subject(27), o.value(47)),
		"cut value":        swap(subject(27), o.value(27)[:500]),
		"another customer": swap(subject(28), o.value(28)),
		"never written":    swap(subject(1007), o.value(1007)),
		"twice":            swap(subject(47)+"0", o.value(47)),
		"in another topic": swap("/u/"+string(o.subject(27)), o.value(27)),
		"no number":        swap(subject(27), []byte("{}")),
	} {
		list := map[string][]byte{}
		for i := 7; i < o.count(); i += o.customers {
			list[subject(i)] = o.value(i)
		}
		change(list)
		if err := o.checkList(7, "/t/", list); (err == nil) != (name == "right") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
