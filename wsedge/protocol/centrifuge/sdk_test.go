package centrifuge_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

var bothEncodings = map[string]bool{"json": false, "protobuf": true}

// An SDK gets the records of a key, is disconnected, and gets the rest on another connection.
func TestSDKSubscribesAndResumes(t *testing.T) {
	for name, binary := range bothEncodings {
		t.Run(name, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Centrifuge = true })
			home := bridge.PartitionFor([]byte("k"), 4)
			c := e.Connected(binary)
			at, _ := c.Subscribe("/prices/k", nil)
			n := 0
			for cut := range 20 {
				for range cut % 4 {
					e.Node.Put("prices", home, []byte("other"), edgetest.Value(-1))
					e.Node.Put("prices", home, []byte("k"), edgetest.Value(n))
					r := c.Next()
					if r.Push == nil || r.Push.Pub == nil || string(r.Push.Pub.Data) != string(edgetest.Value(n)) || r.Push.Channel != "/prices/k" {
						t.Fatalf("record %d: %v", n, r)
					}
					at.Offset = r.Push.Pub.Offset
					n++
				}
				c.WS.CloseNow()
				for i := range cut % 3 {
					e.Node.Put("prices", home, []byte("k"), edgetest.Value(n+i))
				}
				c = e.Connected(binary)
				var recovered bool
				if at, recovered = c.Subscribe("/prices/k", &at); !recovered {
					t.Fatal("not recovered")
				}
				for range cut % 3 {
					r := c.Next()
					if r.Push.GetPub() == nil || string(r.Push.Pub.Data) != string(edgetest.Value(n)) {
						t.Fatalf("record %d: %v", n, r)
					}
					at.Offset = r.Push.Pub.Offset
					n++
				}
			}
		})
	}
}

// sdkFollower is an SDK that keeps one subscription, through cuts and whatever the server sends.
type sdkFollower struct {
	e       *edgetest.Edge
	c       *edgetest.SDKClient
	channel string
	at      edgetest.SDKPlace
	got     []string
	moves   int
	lost    int
}

func (f *sdkFollower) subscribe(from *edgetest.SDKPlace) {
	f.e.T.Helper()
	at, recovered := f.c.Subscribe(f.channel, from)
	if f.at = at; from != nil && !recovered {
		f.lost++
	}
}

// read takes one push, and does as the SDKs do.
func (f *sdkFollower) read() {
	f.e.T.Helper()
	r := f.c.Next()
	switch push := r.Push; {
	case push.GetPub() != nil && push.Channel == f.channel:
		f.got = append(f.got, string(push.Pub.Data))
		f.at.Offset = push.Pub.Offset
	case push.GetUnsubscribe() != nil && push.Unsubscribe.Code >= 2500 && push.Channel == f.channel:
		f.moves++
		f.subscribe(&f.at)
	case r.Id == 0 && r.Push == nil: // a ping
	default:
		f.e.T.Fatalf("%s got %v", f.channel, r)
	}
}

func (f *sdkFollower) until(n int) {
	f.e.T.Helper()
	for len(f.got) < n {
		f.read()
	}
}

func (f *sdkFollower) cut(binary bool) {
	f.e.T.Helper()
	f.c.WS.CloseNow()
	f.c = f.e.Connected(binary)
	f.subscribe(&f.at)
}

// A key whose records may be in any partition, a channel for one partition, and a pattern of a
// topic with one partition: no record is lost or repeated, whatever the number of disconnects and
// changes of partition, from the cache and from Kafka.
func TestSDKPositionsAreExact(t *testing.T) {
	for name, cfg := range map[string]cache.Config{"cached": {}, "from Kafka": {Budget: 4 << 10, SegmentBytes: 1 << 10}} {
		for _, channel := range []string{"/scattered/k", "1:/scattered/*", "/one/*", "/one"} {
			t.Run(name+channel, func(t *testing.T) {
				t.Parallel()
				e := edgetest.New(t, cfg, func(c *wsedge.Config) { c.Centrifuge = true })
				e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 3, Exposed: true, Scattered: true})
				f := &sdkFollower{e: e, c: e.Connected(true), channel: channel}
				f.subscribe(nil)
				rng := rand.New(rand.NewPCG(1, 2))
				want := make(map[int32][]string)
				sent := 0
				for i := range 400 {
					topic, partition, key := "scattered", rng.Int32N(3), []byte("k")
					if strings.HasPrefix(channel, "/one") {
						topic, partition = "one", 0
					}
					if channel == "/one" {
						key = nil
					}
					e.Node.Put(topic, partition, []byte("other"), edgetest.Value(-1))
					e.Node.Put(topic, partition, key, edgetest.Value(i))
					if channel != "1:/scattered/*" {
						want[partition] = append(want[partition], string(edgetest.Value(i)))
						sent++
					} else if partition == 1 {
						want[partition] = append(want[partition], string(edgetest.Value(-1)), string(edgetest.Value(i)))
						sent += 2
					}
					if channel == "/one/*" {
						last := len(want[0]) - 1
						want[0] = append(want[0][:last], string(edgetest.Value(-1)), string(edgetest.Value(i)))
						sent++
					}
					switch rng.IntN(12) {
					case 0:
						f.until(sent - rng.IntN(min(sent, 4)+1))
						f.cut(i%2 == 0)
					case 1:
						f.until(sent)
					}
				}
				f.until(sent)
				got := make(map[string]int)
				for i, v := range f.got {
					if got[v]++; got[v] > 1 && v != string(edgetest.Value(-1)) {
						t.Errorf("%s came twice, the second time as number %d", v, i)
					}
				}
				for p, values := range want { // each partition in its order
					i := 0
					for _, v := range f.got {
						if i < len(values) && v == values[i] {
							i++
						}
					}
					if i < len(values) {
						t.Errorf("partition %d: %s is missing or out of order", p, values[i])
					}
				}
				if f.lost > 0 || len(f.got) != sent {
					t.Errorf("%d of %d records, %d times not recovered, %d changes of partition", len(f.got), sent, f.lost, f.moves)
				}
			})
		}
	}
}

// An SDK whose app unsubscribes drops later records, and keeps its position. The next subscription
// begins there, even if the previous one had just ended because of a record in another partition.
func TestSDKUnsubscribesAsItMoves(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 3, Exposed: true, Scattered: true})
	c := e.Connected(false)
	at, _ := c.Subscribe("/scattered/k", nil)
	for i := range 2 {
		e.Node.Put("scattered", int32(i), []byte("k"), edgetest.Value(i))
		if r := c.Next(); (r.Push.GetUnsubscribe() != nil) != (i == 1) {
			t.Fatalf("for record %d: %v", i, r)
		}
	}
	c.Call(`"unsubscribe":{"channel":"/scattered/k"}`)
	c.Subscribe("/scattered/k", &at)
	if r := c.Next(); string(r.Push.GetPub().GetData()) != string(edgetest.Value(0)) {
		t.Errorf("got %v, want record 0, the first after the client's position", r)
	}
}

// For a long time no record fits a client's filter, while Kafka deletes old records. The client's
// position stays that of its last record or subscribe. So the node has it subscribe again in time:
// after a disconnect it can resume, and misses nothing.
func TestSDKPositionWhereNothingFits(t *testing.T) {
	for _, channel := range []string{"/one/*", "/one/k", "/prices/*"} {
		t.Run(channel, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 4 << 10}, func(c *wsedge.Config) { c.Centrifuge, c.Heartbeat = true, 5*time.Second })
				topic := strings.Split(channel, "/")[1]
				command := fmt.Sprintf(`"subscribe":{"channel":%q,"flag":1,"tf":{"key":"value.state","cmp":"eq","val":"open"}`, channel)
				c := e.Connected(false)
				at := edgetest.SDKPlace{Epoch: c.Call(command + `}`).Subscribe.GetEpoch()}
				renewed := 0
				go func() {
					for i := range 12 {
						for range 1000 {
							e.Node.Put(topic, 0, []byte("k"), edgetest.Value(i))
						}
						time.Sleep(6 * time.Second)
					}
					e.Node.Put(topic, 0, []byte("k"), []byte(`{"state":"open"}`))
				}()
				for r := c.Next(); r.Push.GetPub() == nil; r = c.Next() {
					if r.Push.GetUnsubscribe().GetCode() == 2500 {
						c.Send(fmt.Sprintf(`%s,"recover":true,"epoch":%q}`, command, at.Epoch))
						for r = c.Next(); r.Id != c.ID; r = c.Next() { // a ping may come first
						}
						if at = (edgetest.SDKPlace{Epoch: r.Subscribe.GetEpoch()}); !r.Subscribe.GetRecovered() {
							t.Errorf("not recovered: %v", r)
						}
						renewed++
					}
				}
				if renewed != 1 {
					t.Errorf("the client had to subscribe again %d times for 12,000 records, want 1", renewed)
				}
				c.WS.CloseNow()
				e.Node.Lock()
				e.Node.Part(bridge.TopicPartition{Topic: topic}).LogStart = 11_000
				e.Node.Unlock()
				e.Node.Put(topic, 0, []byte("k"), []byte(`{"state":"open","again":true}`))
				c = e.Connected(false)
				r := c.Call(fmt.Sprintf(`%s,"recover":true,"epoch":%q,"offset":%d}`, command, at.Epoch, at.Offset))
				if !r.Subscribe.GetRecovered() {
					t.Errorf("after the break: %v", r)
				}
				for _, want := range []string{`{"state":"open"}`, `{"state":"open","again":true}`} {
					if r := c.Next(); string(r.Push.GetPub().GetData()) != want {
						t.Errorf("%v, want %s", r, want)
					}
				}
			})
		})
	}
}

// A key has records in two partitions, and one of them has a new one each time the client
// subscribes again. The client still gets the record of the other partition. Before, that waited
// until the busy one was quiet.
func TestSDKBusyPartitionKeepsNoOtherWaiting(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true})
	busy := bridge.PartitionFor([]byte("k"), 2)
	c := e.Connected(false)
	at, _ := c.Subscribe("/scattered/k", nil)
	e.Node.Put("scattered", busy, []byte("k"), edgetest.Value(0))
	at.Offset = c.Next().Push.GetPub().GetOffset()
	e.Node.Put("scattered", 1-busy, []byte("k"), []byte(`"waits"`))
	for moves := 0; ; {
		r := c.Next()
		if string(r.Push.GetPub().GetData()) == `"waits"` {
			return
		}
		if r.Push.GetUnsubscribe() == nil {
			at.Offset = r.Push.GetPub().GetOffset()
			continue
		}
		if moves++; moves > 10 {
			t.Fatal("the record of the other partition still waits")
		}
		e.Node.Put("scattered", busy, []byte("k"), edgetest.Value(moves))
		at, _ = c.Subscribe("/scattered/k", &at)
	}
}
