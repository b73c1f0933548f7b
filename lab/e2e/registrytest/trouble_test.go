package registrytest

import (
	"encoding/binary"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// lies returns the wrong answers that a registry may give. Each is for the schema of another
// partition. truth gives the registry's own answers, and known is the id of another schema.
func lies(truth http.Handler, known uint32) []http.HandlerFunc {
	answer := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(status)
			_, _ = w.Write([]byte(body))
		}
	}
	return []http.HandlerFunc{
		answer(http.StatusNotFound, `{"error_code":40403,"message":"Schema not found"}`),
		answer(http.StatusInternalServerError, `{"error_code":50001,"message":"Error in the backend data store"}`),
		answer(http.StatusOK, "\x00<html>{{{"),
		func(w http.ResponseWriter, _ *http.Request) { // an answer without an end
			_, err := w.Write([]byte(`{"schema":"`))
			for text := []byte(strings.Repeat("x", 1<<16)); err == nil; {
				_, err = w.Write(text)
			}
		},
		func(w http.ResponseWriter, q *http.Request) { // too late
			select {
			case <-time.After(time.Second):
				truth.ServeHTTP(w, q)
			case <-q.Context().Done():
			}
		},
		func(w http.ResponseWriter, q *http.Request) { // the schema of another id
			q.URL.Path = fmt.Sprintf("%s/schemas/ids/%d", api, known)
			truth.ServeHTTP(w, q)
		},
	}
}

// The registry gives wrong answers, then hangs, then is killed. Each time a node is restarted, and
// records with new schemas arrive. No record is lost or repeated, and all clients get the same.
func testTrouble(t *testing.T, r *aRegistry, kafka *kafkatest.Cluster, nodes []*nodetest.Node, ticks string) {
	known := r.register(t, "tick", tickSchema("known"))
	lies := lies(r.truth, known)
	s := &stream{p: kafkatest.NewManualProducer(t, kafka.Brokers()), ticks: ticks, known: known, fields: map[uint32]string{known: "known"}}
	fresh := func() uint32 {
		field := fmt.Sprint("new", len(s.fields))
		id := r.register(t, "tick", tickSchema(field))
		s.fields[id] = field
		return id
	}
	addrs := nodetest.Addresses(nodes)
	for i := range nodes {
		s.watchers = append(s.watchers, watch(t, slices.Concat(addrs[i:], addrs[:i]), ticks))
	}
	var lied [partitions]uint32
	var reported [partitions]atomic.Bool
	for i := range lied {
		lied[i] = fresh()
	}
	still, gone := fresh(), fresh()

	for i, trouble := range []struct {
		name       string
		begin, end func()
		ids        func(partition int) uint32
	}{
		{"it lies", func() {
			lie := http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
				for i, id := range lied {
					if strings.HasSuffix(q.URL.Path, fmt.Sprint("/", id)) {
						reported[i].Store(true)
						lies[i](w, q)
						return
					}
				}
				r.truth.ServeHTTP(w, q)
			})
			r.spoil.Store(&lie)
		}, func() {
			for i := range reported {
				s.until(t, "every wrong answer is reported", reported[i].Load)
			}
			r.spoil.Store(nil)
		}, func(p int) uint32 { return lied[p] }},
		{"it stands still", func() { r.process.Signal(syscall.SIGSTOP) }, func() { r.process.Signal(syscall.SIGCONT) }, func(int) uint32 { return still }},
		{"it is killed", func() { r.process.Kill(); _ = r.proxy.Listener.Close() }, func() {}, func(int) uint32 { return gone }},
	} {
		works := fresh()
		s.until(t, "values with new schemas are read", func() bool {
			s.write(func(int) uint32 { return works })
			return slices.ContainsFunc(s.watchers[0].of(ticks, 0), func(r seen) bool { return strings.Contains(r.value, s.fields[works]) })
		})
		begun := time.Now()
		trouble.begin()
		written := s.write(trouble.ids)
		n := nodes[i]
		n.Signal(syscall.SIGTERM)
		s.until(t, n.Name+" has ended", func() bool { return !n.Proc.Running() })
		n.Start(t)
		s.until(t, n.Name+" is ready again", n.Ready)
		s.until(t, "the records with new schemas have arrived", func() bool { return s.arrived(written) })
		trouble.end()
		t.Logf("%s: %v", trouble.name, time.Since(begun))
	}
	eventually(t, "all has arrived", func() bool { return s.arrived(s.n) })
	s.judge(t, lied[partitions-1])
}

const partitions = 6 // one for each lie

func tickSchema(field string) string {
	return fmt.Sprintf(`{"type":"record","name":"Tick","fields":[{"name":%q,"type":"long"}]}`, field)
}

// A stream writes numbers to all partitions of a topic whose values have schemas.
type stream struct {
	p        *kafkatest.Producer
	ticks    string
	known    uint32            // the schema that the nodes know before the trouble
	fields   map[uint32]string // the field of each schema, by the schema's id
	n        int               // how many were written
	ids      [partitions][]uint32
	watchers []*watcher
}

// write writes the next number to all partitions, each with the schema that id returns. It returns
// how many numbers were written to each.
func (s *stream) write(id func(partition int) uint32) int {
	var records []*kafkatest.Record
	for p := range partitions {
		s.ids[p] = append(s.ids[p], id(p))
		records = append(records, &kafkatest.Record{Topic: s.ticks, Partition: int32(p), Key: []byte("k"), Value: s.value(p, s.n)})
	}
	s.p.Produce(records...)
	s.n++
	return s.n
}

func (s *stream) value(partition, n int) []byte {
	return binary.AppendVarint(binary.BigEndian.AppendUint32([]byte{0}, s.ids[partition][n]), int64(n))
}

// until keeps writing with the known schema until ok returns true.
func (s *stream) until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	eventually(t, what, func() bool {
		s.write(func(int) uint32 { return s.known })
		time.Sleep(10 * time.Millisecond)
		return ok()
	})
}

// arrived reports whether all clients have the first n records of each partition.
func (s *stream) arrived(n int) bool {
	for _, w := range s.watchers {
		for p := range partitions {
			if len(w.of(s.ticks, p)) < n {
				return false
			}
		}
	}
	return true
}

func (s *stream) judge(t *testing.T, wrong uint32) {
	for p := range partitions {
		var first []seen
		for i, w := range s.watchers {
			got := w.of(s.ticks, p)
			if len(got) != s.n {
				t.Fatalf("client %d has %d records of partition %d, want %d", i, len(got), p, s.n)
			}
			if first == nil {
				first = got
			}
			known := make(map[uint32]bool) // the schemas that have decoded a value: all later values must be decoded too
			for n, r := range got {
				id := s.ids[p][n]
				raw, read := fmt.Sprintf("%s%x", undecoded, s.value(p, n)), fmt.Sprintf(`{%q:%d}`, s.fields[id], n)
				if id == wrong && strings.Contains(r.value, s.fields[s.known]) {
					read = fmt.Sprintf(`{%q:%d}`, s.fields[s.known], n) // decoded with the known schema, which the registry gave instead
				}
				if r.value != read && (r.value != raw || known[id]) {
					t.Errorf("client %d, partition %d, record %d: %s, want %s", i, p, n, r.value, read)
				}
				known[id] = known[id] || r.value == read
				// A restarted node reads the records that it missed from Kafka, and may know more
				// schemas by then. So one client may have a value decoded and another not.
				if other := first[n].value; other != r.value && other != raw && r.value != raw {
					t.Errorf("partition %d, record %d: client 0 has %s, client %d has %s", p, n, other, i, r.value)
				}
			}
		}
	}
}
