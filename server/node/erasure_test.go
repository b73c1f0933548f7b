package node

import (
	"bufio"
	"bytes"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

const (
	erasedKey   = "eva-4f9c"
	erasedValue = "private-7d21"
	keptValue   = "kept-90ab"
)

// erasedSubjects are the user's subjects in a compacted topic, in its mapping, and in a topic with retention.
var erasedSubjects = []string{"/users/" + erasedKey, "/teams/7/" + erasedKey, "/chat/" + erasedKey}

// routesWith returns the routes on which a node serves a text, of the user's subjects and of the same ones of Ben.
func routesWith(t *testing.T, addr, text string) (routes []string) {
	t.Helper()
	note := func(route string, answer []byte) {
		if bytes.Contains(answer, []byte(text)) {
			routes = append(routes, route)
		}
	}
	get := func(path string) {
		res, err := http.Get("http://" + addr + path)
		if err != nil || res.StatusCode != http.StatusOK {
			t.Fatalf("%s: %v, %v", path, res, err)
		}
		defer func() { _ = res.Body.Close() }()
		var answer []byte
		for lines := bufio.NewScanner(res.Body); lines.Scan() && !strings.Contains(lines.Text(), `"op":"live"`); {
			answer = append(answer, lines.Bytes()...)
		}
		note(path, answer)
	}
	sub := func(subject, how string) {
		k := dial(t, addr)
		k.sub(subject, how)
		note("sub "+subject+how, slices.Concat(untilLive(k)...))
		_ = k.c.CloseNow()
	}
	for _, own := range erasedSubjects {
		for _, subject := range []string{own, strings.Replace(own, erasedKey, "ben", 1)} {
			for _, query := range []string{"", "&last=10", "&since=48h"} {
				get("/history?subject=" + subject + query)
			}
			for _, query := range []string{"&history=10", "&last=10", "&since=48h"} {
				get("/sse?subject=" + subject + query)
			}
			for _, how := range []string{`,"history":10`, `,"last":10`, `,"since":"48h"`} {
				sub(subject, how)
			}
		}
		if all := strings.TrimSuffix(own, erasedKey) + "*"; all != "/chat/*" {
			get("/state?subject=" + all)
			get("/state?limit=100&order=-changed&subject=" + all)
			sub(all, `,"state":true`)
		}
	}
	return routes
}

// filesWith returns the files of a data directory that contain a text.
func filesWith(t *testing.T, dir, text string) (files []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			var content []byte
			if content, err = os.ReadFile(filepath.Join(dir, path)); bytes.Contains(content, []byte(text)) {
				files = append(files, path)
			}
		}
		if os.IsNotExist(err) { // The node has just removed it.
			return nil
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// The test follows "Erase a user" in docs/security.md. To simulate a day of heartbeats would take minutes, so an hour
// of the Raft logs lasts ten seconds once the cache is checked, and the states' twelve hours pass while the nodes are
// down.
func TestErasingAUser(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		k.create(t, "users", 1, compacted)
		k.create(t, "chat", 1, nil)
		teams, err := bridge.ParseMapping("teams+state=users:${team}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, k, 3, "users,chat", func(cfg *config.Config) {
			withEdges(cfg)
			cfg.Groups, cfg.CacheTTL, cfg.Mappings = 1, 2*time.Minute, []*bridge.Mapping{teams}
		})
		c.addEdge("e1")
		voters, producer := c.nodes[:3], kafkatest.NewProducer(t, k.brokers)
		write := func(topic, key string, value []byte) {
			producer.Produce(&kafkatest.Record{Topic: topic, Key: []byte(key), Value: value})
			c.waitIngested(topic)
		}
		for _, topic := range []string{"users", "chat"} {
			write(topic, erasedKey, []byte(`{"team":7,"text":"`+erasedValue+`"}`))
			write(topic, "ben", []byte(`{"team":7,"text":"`+keptValue+`"}`))
		}
		for i := range 20 { // Without other rows, any compaction of a state would find its file worth rewriting.
			write("users", strconv.Itoa(i), []byte(`{"team":8,"text":"of another team"}`))
		}
		time.Sleep(10 * time.Second)
		for i := range c.nodes {
			if routes := routesWith(t, c.addr(i), erasedValue); len(routes) != 3*9+2*3 {
				t.Fatalf("before the erasure, node %d serves the value only on %q", i, routes)
			}
		}
		for _, n := range voters {
			files := filesWith(t, n.cfg.DataDir, erasedValue)
			if !slices.ContainsFunc(files, func(file string) bool { return strings.HasPrefix(file, "state/") }) || len(files) < 2 {
				t.Fatalf("before the erasure, the search finds the value only in %q", files)
			}
		}

		write("users", erasedKey, nil)
		write("users", "end", []byte(`{"team":8}`))
		fake.Compact()
		if err := fake.DeleteRecords("chat", 0, 1); err != nil {
			t.Fatal(err)
		}
		ttl := c.nodes[0].cfg.CacheTTL
		time.Sleep(ttl / 2)
		restart := func(i int) {
			c.stop(i)
			c.start(i)
			c.waitReady()
		}
		restart(1) // A restart fills the cache from the Raft log, but the records' time does not begin again.
		time.Sleep(ttl/2 + 5*time.Second)
		wantErased := func(when string) {
			t.Helper()
			for i := range c.nodes {
				if left := routesWith(t, c.addr(i), erasedValue); len(left) > 0 {
					t.Errorf("%s, node %d serves the value on %q", when, i, left)
				}
				if kept := routesWith(t, c.addr(i), keptValue); len(kept) < 3*6+2*3 {
					t.Errorf("%s, node %d serves another user's value only on %q", when, i, kept)
				}
			}
		}
		wantErased("after the time of the cache")
		for i := range c.nodes {
			restart(i)
			if left := routesWith(t, c.addr(i), erasedValue); len(left) > 0 {
				t.Errorf("after its restart, node %d serves the value on %q", i, left)
			}
		}

		const hour = 10 * time.Second
		skip := func(d time.Duration) {
			for i := range c.nodes {
				c.stop(i)
			}
			time.Sleep(d)
			fake.Compact()
			for i, n := range c.nodes {
				n.cfg.KeepEntries = hour
				c.start(i)
			}
			c.waitReady()
		}
		skip(12 * time.Hour)
		time.Sleep(24 * hour)
		for _, n := range voters {
			if files := filesWith(t, n.cfg.DataDir, erasedValue); len(files) > 0 {
				t.Errorf("after a day, %s has the value in %q", n.cfg.NodeID, files)
			}
		}

		skip(12 * time.Hour) // Kafka keeps a tombstone for a day.
		for i, n := range voters {
			c.stop(i)
			for _, folder := range []string{"state", "key-index"} {
				if err := os.RemoveAll(filepath.Join(n.cfg.DataDir, folder)); err != nil {
					t.Fatal(err)
				}
			}
			c.start(i)
			c.waitReady()
		}
		restart(3)
		time.Sleep(10 * time.Second)
		wantErased("in the end")
		for _, n := range voters {
			if files := filesWith(t, n.cfg.DataDir, erasedKey); len(files) > 0 {
				t.Errorf("in the end, %s has the key in %q", n.cfg.NodeID, files)
			}
		}
	})
}

// However a node gets a record late, the record leaves its cache when it leaves those of the others. Its timestamp is
// in the future, so only the time at which the cluster read it can make it expire.
func TestLateNodeDoesNotKeepAnErasedRecordLonger(t *testing.T) {
	t.Parallel()
	const ttl = 40 * time.Second
	for _, way := range []string{"a voter catches up", "an edge catches up", "an edge copies the cache"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			simnet.Bubble(t, func(t *testing.T) {
				fake := kafkatest.Fake(t)
				k := &aKafka{brokers: fake.Brokers()}
				k.create(t, "chat", 1, nil)
				c := startCluster(t, k, 3, "chat", func(cfg *config.Config) {
					withEdges(cfg)
					cfg.Groups, cfg.CacheTTL = 1, ttl
				})
				late, arrive := 3, func() { c.addEdge("e1") }
				switch way {
				case "a voter catches up":
					late, arrive = 2, func() { c.start(2) }
					c.stop(2)
				case "an edge catches up":
					c.addEdge("e1")
					c.net.Isolate("e1", ttl/2)
					arrive = func() {}
				}
				serves := func(i int) bool {
					res, err := http.Get("http://" + c.addr(i) + "/history?subject=/chat/*")
					if err != nil {
						t.Fatal(err)
					}
					defer func() { _ = res.Body.Close() }()
					answer, _ := io.ReadAll(res.Body)
					return bytes.Contains(answer, []byte(erasedValue))
				}
				kafkatest.NewProducer(t, k.brokers).Produce(&kafkatest.Record{
					Topic: "chat", Key: []byte(erasedKey), Value: []byte(`"` + erasedValue + `"`), Timestamp: time.Now().Add(time.Hour)})
				eventually(t, "the record", func() bool { return serves(0) })
				read := time.Now()
				if err := fake.DeleteRecords("chat", 0, 1); err != nil {
					t.Fatal(err)
				}
				time.Sleep(ttl / 2)
				arrive()
				c.waitReady()
				eventually(t, "the record on the late node", func() bool { return serves(late) })
				time.Sleep(time.Until(read.Add(ttl + 3*time.Second)))
				if serves(late) {
					t.Error("the late node serves the record after its time in the cache")
				}
			})
		})
	}
}
