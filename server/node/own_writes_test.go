package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"
	"github.com/coder/websocket"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// This file tests guarantee I12. Its times are virtual, so they are exact.

// prompt is more than an op takes that waits for nothing.
const prompt = 50 * time.Millisecond

// jobsCluster starts three voters and an edge node for the topic jobs, which has state and two mappings.
func jobsCluster(t *testing.T, partitions int) *aCluster {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "jobs", partitions, nil)
	c := startCluster(t, k, 3, "jobs", func(cfg *config.Config) {
		withEdges(cfg)
		openForPublishing(t, "jobs")(cfg)
		cfg.Groups, cfg.Centrifuge = 3, true
		cfg.State, _ = kafkaio.ParseSelectors("jobs")
		for _, text := range []string{"byjob+state=jobs:${job}/${key}", "bytag=jobs:${tags[*]}/${key}"} {
			mapping, err := bridge.ParseMapping(text)
			if err != nil {
				t.Fatal(err)
			}
			cfg.Mappings = append(cfg.Mappings, mapping)
		}
	})
	c.addEdge("e1")
	for i := range c.nodes { // A list waits for its index, and that is no part of these tests.
		dial(t, c.addr(i)).sub("/byjob/*", `,"state":true`)
	}
	return c
}

// slowReplication makes every node apply a record long after it has acknowledged it.
func (c *aCluster) slowReplication(oneWay time.Duration) {
	for _, from := range c.nodes {
		for _, to := range c.nodes {
			if from != to {
				c.net.Slow(string(from.cfg.NodeID), string(to.cfg.NodeID), oneWay)
			}
		}
	}
}

// A pastReader returns the values that a start has at its end.
type pastReader func(t *testing.T, addr, subject string) string

func overSocket(fields string) pastReader {
	return func(t *testing.T, addr, subject string) string {
		k := dial(t, addr)
		k.sub(subject, fields)
		return values(k.backlog(subject))
	}
}

func overStream(name, value string) pastReader {
	return func(t *testing.T, addr, subject string) string {
		return values(openStream(t, addr, "", url.Values{"subject": {subject}, name: {value}}).backlog(1))
	}
}

func overHTTP(target string) pastReader {
	return func(t *testing.T, addr, subject string) string {
		res, err := http.Get("http://" + addr + target + "subject=" + subject)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		var msgs []*frame
		if err := json.NewDecoder(res.Body).Decode(&msgs); err != nil {
			t.Fatalf("%s: %s: %v", target, res.Status, err)
		}
		return values(msgs)
	}
}

func sdkHistory(t *testing.T, addr, subject string) string {
	c, _, err := websocket.Dial(t.Context(), "ws://"+addr+"/connection/websocket", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.CloseNow()
	k := &talk{t: t, ctx: t.Context(), c: c}
	k.raw(`{"id":1,"connect":{}}`)
	k.bytes()
	k.raw(fmt.Sprintf(`{"id":2,"history":{"channel":%q,"limit":10}}`, subject))
	var reply cf.Reply
	if err := json.Unmarshal(k.bytes(), &reply); err != nil {
		t.Fatal(err)
	}
	var data []string
	for _, publication := range reply.History.GetPublications() {
		data = append(data, string(publication.Data))
	}
	return strings.Join(data, " ")
}

func TestReadHasWhatItsNodeHasAcknowledged(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := jobsCluster(t, 3)
		c.slowReplication(20 * time.Millisecond)
		readers := map[string]pastReader{
			"list": overSocket(`,"state":true`), "page": overSocket(`,"state":true,"limit":5`),
			"history": overSocket(`,"history":5`), "since": overSocket(`,"since":"1h"`),
			"stream of a list": overStream("state", "true"), "stream of a history": overStream("history", "5"),
			"GET /state": overHTTP("/state?"), "GET of a page": overHTTP("/state?limit=5&"),
			"GET /history": overHTTP("/history?"), "GET since": overHTTP("/history?since=1h&"), "SDK": sdkHistory,
		}
		jobs := 0
		for node := range c.nodes {
			writer := dial(t, c.addr(node))
			for name, read := range readers {
				for _, kind := range []string{"/jobs/JOB/a", "/jobs/JOB/*", "/byjob/JOB/*"} {
					jobs++
					job, ack := fmt.Sprint("job", jobs), []string{"kafka", "replicated"}[jobs%2]
					value := fmt.Sprintf(`{"job":%q}`, job)
					writer.pub("/jobs/"+job+"/a", job, fmt.Sprintf(`,"ack":%q,"data":%s`, ack, value))
					if got := read(t, c.addr(node), strings.ReplaceAll(kind, "JOB", job)); got != value {
						t.Errorf("%s of %s on node %d after ack %s: got %q", name, kind, node, ack, got)
					}
				}
			}
		}
	})
}

// An app deletes a row, and opens its stored list again.
func TestResumedListLacksTheRowThatItsAppHasDeleted(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := jobsCluster(t, 3)
		c.slowReplication(20 * time.Millisecond)
		for node := range c.nodes {
			k, row := dial(t, c.addr(node)), fmt.Sprint("/jobs/row", node)
			k.pub(row, "write", `,"data":1`)
			res, err := http.Get("http://" + c.addr(node) + "/state?subject=" + row)
			if err != nil {
				t.Fatal(err)
			}
			_ = res.Body.Close()
			k.pub(row, "delete", "")
			k.sub(row, `,"state":true,"resume":`+res.Header.Get("Tidewire-Vector"))
			if got := values(k.backlog(row)); got != "<null>" {
				t.Errorf("node %d sends %q before live", node, got)
			}
		}
	})
}

// keepPublishing writes to a subject every ten milliseconds, until the test ends.
func keepPublishing(t *testing.T, addr, subject string) {
	var publishes sync.WaitGroup
	t.Cleanup(publishes.Wait)
	publishes.Go(func() {
		for mono.Sleep(t.Context(), 10*time.Millisecond) == nil {
			publishes.Go(func() {
				res, err := http.Post("http://"+addr+"/publish?subject="+subject, "application/json", strings.NewReader("0"))
				if err != nil {
					t.Error(err)
					return
				}
				if _ = res.Body.Close(); res.StatusCode != http.StatusOK {
					t.Errorf("POST /publish: %s", res.Status)
				}
			})
		}
	})
}

// timeOfSubs sends subs together, each in its own frame, and returns how long it takes until all are live.
func timeOfSubs(k *talk, fields string, subjects ...string) time.Duration {
	began := time.Now()
	for _, subject := range subjects {
		k.raw(fmt.Sprintf(`{"op":"sub","subject":%q%s}`, subject, fields))
	}
	for live := 0; live < len(subjects); {
		switch f := k.next(); f.Op {
		case "live":
			live++
		case "error":
			k.t.Fatalf("%+v", f)
		}
	}
	return time.Since(began)
}

// manyLists returns more subjects than a connection may have under way with since.
func manyLists(topic string) (subjects []string) {
	for i := range 40 {
		subjects = append(subjects, fmt.Sprintf("/%s/list%d/*", topic, i))
	}
	return subjects
}

// openTransaction writes a record for each key, and leaves its transaction open.
func (c *aCluster) openTransaction(t *testing.T, keys ...string) *kgo.Client {
	producer := c.kafka.client(t, kgo.TransactionalID("open"), kgo.TransactionTimeout(time.Minute))
	if err := producer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	for _, key := range keys {
		err := producer.ProduceSync(t.Context(), &kafkatest.Record{Topic: "jobs", Key: []byte(key)}).FirstErr()
		if err != nil {
			t.Fatal(err)
		}
	}
	return producer
}

// An open transaction hides all later records of its partition, so the cluster cannot read what it acknowledges.
func TestStalledPartitionDelaysReadsForOneSecond(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := jobsCluster(t, 2)
		stalled, other := "k", "k"
		for bridge.PartitionFor([]byte(stalled), 2) == bridge.PartitionFor([]byte(other), 2) {
			other += "x"
		}
		c.openTransaction(t, stalled)
		addr := c.addr(3)
		keepPublishing(t, addr, "/jobs/"+stalled)
		time.Sleep(prompt)

		if took := timeOfSubs(dial(t, addr), "", "/jobs/*"); took > prompt {
			t.Errorf("a plain subscription took %v", took)
		}
		if took := timeOfSubs(dial(t, addr), `,"history":5,"resume":[]`, "/jobs/*"); took > prompt {
			t.Errorf("a resume took %v", took)
		}
		if took := timeOfSubs(dial(t, addr), `,"state":true`, "/jobs/"+other); took > prompt {
			t.Errorf("the list of a key in another partition took %v", took)
		}
		if took := timeOfSubs(dial(t, addr), `,"state":true`, manyLists("byjob")...); took < time.Second/2 || took > time.Second {
			t.Errorf("the first lists took %v", took)
		}
		for range 3 {
			if took := timeOfSubs(dial(t, addr), `,"state":true`, append(manyLists("byjob"), "/jobs/*")...); took > prompt {
				t.Errorf("lists took %v on a node that knows of its lag", took)
			}
			time.Sleep(1500 * time.Millisecond)
		}

		c.slowReplication(20 * time.Millisecond)
		dial(t, addr).pub("/jobs/"+other, "mid", `,"data":1`)
		if got := overSocket(`,"state":true`)(t, addr, "/jobs/*"); got != "1" {
			t.Errorf("the list has %q of the partition that is not stalled", got)
		}
	})
}

// The waits of lists on one connection do not add up. The lists of a mapping wait for every write to its topic.
func TestListsOfAConnectionWaitTogether(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := jobsCluster(t, 1)
		c.slowReplication(100 * time.Millisecond)
		// A follower can get a record together with its acknowledgement, but an edge node is always a hop later.
		edge := c.addr(3)
		keepPublishing(t, edge, "/jobs/busy")
		time.Sleep(2 * time.Second)
		k, other := dial(t, edge), dial(t, edge)
		// A write reaches the edge in one to six hops, so the limit is a lone list that waits for all their writes.
		lone := make(chan time.Duration, 1)
		time.AfterFunc(prompt, func() { lone <- prompt + timeOfSubs(other, `,"state":true`, "/byjob/lone/*") })
		took := timeOfSubs(k, `,"state":true`, manyLists("byjob")...)
		if limit := <-lone; took < 100*time.Millisecond || took > limit+prompt || limit > time.Second {
			t.Errorf("the lists took %v, and a lone one was live after %v", took, limit)
		}
		for i := range 10 {
			row := fmt.Sprint("/jobs/row", i)
			k.pub(row, "mid", `,"data":1`)
			k.sub(row, `,"state":true`)
			if got := values(k.backlog(row)); got != "1" {
				t.Errorf("list %d has %q", i, got)
			}
		}
	})
}

// Ben's records are hidden by a job's transaction. Only reads of his keys wait, and only they are warned and counted.
func TestReadWaitsOnlyForItsKeysAndSaysWhatItLacks(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := jobsCluster(t, 1)
		addr, job := c.addr(0), c.openTransaction(t, "job")
		ben := dial(t, addr)
		ben.ask(`"op":"pub","subject":"/jobs/ben/1","data":1`)
		get := func(subject string) (took time.Duration, warning string) {
			began := time.Now()
			res, err := http.Get("http://" + addr + "/state?subject=" + subject)
			if err != nil {
				t.Fatal(err)
			}
			_ = res.Body.Close()
			return time.Since(began), res.Header.Get("Tidewire-Warning")
		}
		const lacks = "may lack a publish"
		for _, subject := range []string{"/jobs/anna/*", "/jobs/ben/2", "/jobs/ben/1/*"} {
			took, warning := get(subject)
			if took > prompt || strings.Contains(warning, lacks) {
				t.Errorf("%s took %v, and has the warning %q", subject, took, warning)
			}
		}

		began := time.Now()
		ben.raw(`{"op":"sub","subject":"/jobs/ben/*","state":true}`)
		if ben.ask(`"op":"pub","subject":"/jobs/other","data":2`); time.Since(began) > prompt {
			t.Errorf("a publish behind the list took %v", time.Since(began))
		}
		subbed := string(ben.bytes())
		if took := time.Since(began); took < time.Second/2 || took > time.Second || !strings.Contains(subbed, lacks) {
			t.Errorf("after %v the list got %s", took, subbed)
		}
		time.Sleep(5 * time.Second)
		if took, warning := get("/jobs/ben/1"); took > prompt || !strings.Contains(warning, lacks) {
			t.Errorf("a later read took %v, and has the warning %q", took, warning)
		}

		if err := job.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if _, warning := get("/jobs/ben/*"); warning != "" {
			t.Errorf("after the commit the warning is %q", warning)
		}
		if _, metrics := c.nodes[0].ask("/metrics"); !strings.Contains(metrics, "\ntidewire_reads_without_write_total 2\n") {
			t.Errorf("want two reads without their write, got %s", metrics)
		}
	})
}

// A backend shares one connection among its users. It is never idle, and its waits add up to many seconds.
func TestBusyConnectionReadsEachOfItsWrites(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := jobsCluster(t, 3)
		c.slowReplication(100 * time.Millisecond)
		k := dial(t, c.addr(3))
		const visits, atOnce = 150, 10
		publish := func(id int) {
			k.raw(fmt.Sprintf(`{"op":"pub","id":%d,"subject":"/jobs/%d/a","data":1}`, id, id))
		}
		for id := range atOnce {
			publish(id + 1)
			time.Sleep(30 * time.Millisecond)
		}
		rows := make(map[string]bool)
		for published, live := atOnce, 0; live < visits; {
			switch f := k.next(); f.Op {
			case "acked":
				k.raw(fmt.Sprintf(`{"op":"sub","subject":"/jobs/%d/*","state":true}`, f.ID))
				if published < visits {
					published++
					publish(published)
				}
			case "msg":
				rows[f.Subject] = true
			case "live":
				if live++; !rows[strings.Replace(f.Subject, "*", "a", 1)] {
					t.Errorf("%s is live without its row", f.Subject)
				}
			case "error":
				t.Fatalf("%+v", f)
			}
		}
	})
}

// The subs wait for a hidden record in another partition. Had the publishes overtaken them, they would start with only
// the last one.
func TestPublishesFollowASubThatWaitsInTheBackground(t *testing.T) {
	t.Parallel()
	for subject, option := range map[string]string{"/jobs/*": `"history":1`, "/byjob/7/*": `"state":true`} {
		simnet.Bubble(t, func(t *testing.T) {
			c := jobsCluster(t, 2)
			stalled, other := "k", "k"
			for bridge.PartitionFor([]byte(stalled), 2) == bridge.PartitionFor([]byte(other), 2) {
				other += "x"
			}
			c.openTransaction(t, stalled)
			k := dial(t, c.addr(0))
			k.ask(`"op":"pub","subject":"/jobs/%s","data":0`, stalled)
			k.raw(fmt.Sprintf(`{"op":"sub","subject":%q,%s}`, subject, option))
			for n := range 2 {
				k.raw(fmt.Sprintf(`{"op":"pub","subject":"/jobs/%s","data":{"job":7,"n":%d}}`, other, n))
			}
			if f := k.next(); f.Op != "subbed" {
				t.Fatalf("%s: the first answer is %+v", subject, f)
			}
			var msgs []*frame
			for len(msgs) < 2 {
				if f := k.next(); f.Op == "msg" {
					msgs = append(msgs, f)
				}
			}
			if got := values(msgs); got != `{"job":7,"n":0} {"job":7,"n":1}` {
				t.Errorf("%s got %s", subject, got)
			}
		})
	}
}
