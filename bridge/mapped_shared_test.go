package bridge_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// A record that a mapping shows under many subjects is stored only once. A record of 1 MB for 64
// subjects used to take 64 MB, which is the whole cache, and evicted everything else.
func TestMappedRecordIsKeptOnce(t *testing.T) {
	m, err := bridge.ParseMapping("mine=carts:${value.members[*]}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	store, encoder := cache.NewStore(cache.Config{}), native.NewFrameEncoder(nil)
	b := bridge.New(bridge.Config{Node: "n", Groups: 1, Cache: store, Encoder: encoder, Log: zerolog.Nop(), Mappings: []*bridge.Mapping{m}})
	carts, mine := bridge.TopicPartition{Topic: "carts"}, bridge.TopicPartition{Topic: "mine"}
	var members []string
	for i := range 64 {
		members = append(members, fmt.Sprint(i))
	}
	cart := func(offset bridge.Offset, size int) bridge.Record {
		return bridge.Record{Offset: offset, Timestamp: 7, Key: []byte("c"), Value: fmt.Appendf(nil, `{"members":[%s],"items":"%s"}`, strings.Join(members, ","), strings.Repeat("x", size))}
	}
	records := []bridge.Record{cart(0, 1), cart(1, 1<<20), cart(2, 1)}
	b.Apply(0, 1, 1, bridge.EntryOf(carts, nil), time.Now())
	b.Apply(0, 1, 2, bridge.EntryOf(carts, records), time.Now())
	if st := store.Stats(); st.Bytes > 4<<20 || st.Records != 3+3*64 || st.Evicted != 0 {
		t.Errorf("%+v", st)
	}

	log, prev := store.Log("mine", 0), make(map[string]bridge.Position)
	at, n := log.Bounds().Start, 0
	for at < log.Bounds().End {
		read := log.ReadAll(at, 1<<30)
		for k := range read.Count() {
			r, it := records[n/64], read.Item(k)
			r.Key = []byte(members[n%64] + "/c")
			before, known := prev[string(r.Key)]
			if want := encoder.AppendMsg(nil, mine, r, it.Pos, before, known); string(it.Frame) != string(want) {
				t.Fatalf("record %d: %.100q, want %.100q", n, it.Frame, want)
			}
			prev[string(r.Key)], n = it.Pos, n+1
		}
		at = read.Next
	}
	if n != 3*64 || store.Stats().Evicted != 0 {
		t.Errorf("%d records, %+v", n, store.Stats())
	}
	for _, member := range members {
		if got := log.ReadKey(log.Bounds().Start, []byte(member+"/c"), 1, nil); len(got.Items) != 1 || len(got.Items[0].Frame) > 2000 {
			t.Fatalf("%s: %d records", member, len(got.Items))
		}
	}
}
