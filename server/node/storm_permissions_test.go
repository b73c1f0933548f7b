package node

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A storm of permissions has three voters and an edge node with the rules of a helpdesk. Members come and
// go, tickets move, and agents read and publish on all nodes, while those are killed, cut off, given old
// files, or kept behind Kafka by open transactions.
//
// The checker knows what every version of every row means, and when each node has read it. It checks each record,
// answer and acknowledgement against guarantee I8, and also each refusal, because apps delete their lists
// at one. At the end each agent must have exactly what the tables allow.
//
// With an odd seed, crowds also replay the archives of teams from Kafka (storm_replays_test.go).
func TestStormOfPermissions(t *testing.T) {
	simnet.Seeds(t, 4, func(t *testing.T, seed uint64) { newDeskStorm(t, seed).run() })
}

const (
	deskStormTime = 25 * time.Second
	deskLookEvery = 100 * time.Millisecond
)

var deskUsers, deskTeams, deskTickets = []string{"anna", "ben"}, []string{"1", "2"}, []string{"7", "8"}

type deskStorm struct {
	// Set once.
	*aCluster
	t        *testing.T
	seed     uint64
	fake     *kafkatest.FakeCluster
	producer *kafkatest.Producer
	addrs    []string
	began    time.Time
	// softDeletion means that the rules look at the field deleted_at, and not only at the keys of members.
	softDeletion bool
	crowd        *replayCrowd // nil: there is none

	// Of the goroutine that makes the faults.
	rng           *rand.Rand
	oldFiles      [stormVoters][]string
	inTransaction bool

	mu       sync.Mutex
	model    deskModel
	writes   []*rowVersion // The field n of a value is its index here.
	running  []*deskNode
	agents   []*agent
	lines    []string
	counts   map[string]int // of what was judged
	isFrozen bool           // only faults change rows
}

// An agent follows one view. deskStorm.mu guards last.
type agent struct {
	deskView
	home int    // the node that it stays on; negative: it roams
	last string // live or forbidden, while that is how it stands
}

func newDeskStorm(t *testing.T, seed uint64) *deskStorm {
	s := &deskStorm{
		t: t, seed: seed, fake: kafkatest.Fake(t), began: time.Now(), rng: rand.New(rand.NewPCG(seed, 2)),
		model: deskModel{}, counts: map[string]int{}, softDeletion: seed%3 != 0,
	}
	k := &aKafka{brokers: s.fake.Brokers()}
	d := newDesk(t, k, "")
	s.producer = kafkatest.NewManualProducer(t, k.brokers)
	for range 12 {
		s.changeRow(s.rng)
	}
	groups := 1 + s.rng.IntN(2)
	topics, hasCrowds := d.topics(), seed%2 == 1
	if hasCrowds {
		k.create(t, archiveTopic, 1, nil)
		topics += "," + archiveTopic
	}
	s.aCluster = startCluster(t, k, stormVoters, topics, func(cfg *config.Config) {
		cfg.Groups, cfg.CacheBytes = groups, 16<<20
		if hasCrowds {
			cfg.CacheTTL = crowdCacheTTL
		}
		d.configureStorm(t, cfg, s.softDeletion)
	})
	s.addEdge("e1")
	for i, a := range s.nodes {
		s.addrs, s.running = append(s.addrs, a.cfg.Listen), append(s.running, nil)
		s.noteStart(i, s.began)
	}
	if hasCrowds {
		s.crowd = newReplayCrowd(t, s.fake, seed, s.addrs)
		s.crowd.login = s.loginForArchive
	}
	for _, user := range deskUsers {
		for i := range 2 {
			for _, v := range []deskView{{user: user, team: deskTeams[i]}, {user: user, ticket: deskTickets[i]}, {user: user, ticket: deskTickets[i], isRow: true}} {
				s.agents = append(s.agents, &agent{deskView: v, home: (len(s.agents)+int(seed%5))%5 - 1})
			}
		}
	}
	return s
}

func (s *deskStorm) run() {
	var all, busy sync.WaitGroup
	ctx, end := context.WithCancel(context.Background())
	working, rest := context.WithCancel(ctx)
	defer func() { end(); rest(); busy.Wait(); all.Wait(); s.report() }()
	for i, a := range s.agents {
		all.Go(func() { s.serve(ctx, a, rand.New(rand.NewPCG(s.seed, uint64(10+i)))) })
	}
	all.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(deskLookEvery) {
			s.look()
		}
	})
	busy.Go(func() {
		rng := rand.New(rand.NewPCG(s.seed, 3))
		for working.Err() == nil {
			time.Sleep(time.Duration(100+rng.IntN(500)) * time.Millisecond)
			s.write("comments", pick(rng, deskTickets)+"/1", generatedRow{fields: "{"})
			s.mu.Lock()
			isFrozen := s.isFrozen
			s.mu.Unlock()
			if !isFrozen && rng.IntN(3) == 0 {
				s.changeRow(rng)
			}
		}
	})
	if s.crowd != nil {
		defer s.crowd.start()()
	}
	faults := []func(){s.restart, s.restart, s.isolate, s.holdPeers, s.loseKafka, s.shortTransaction}
	if s.seed%4 == 0 {
		s.longLag()
	}
	for time.Since(s.began) < deskStormTime {
		s.pause(3 * time.Second)
		pick(s.rng, faults)()
	}
	rest()
	busy.Wait()
	for _, name := range slices.Sorted(maps.Keys(s.model)) { // No row stays in a state that pauses.
		if versions := s.model[name]; versions[len(versions)-1].mayPause {
			s.repair(name)
		}
	}
	eventually(s.t, "all agents to have what the tables allow", func() bool {
		time.Sleep(time.Second)
		s.mu.Lock()
		defer s.mu.Unlock()
		return !slices.ContainsFunc(s.agents, func(a *agent) bool {
			return a.last != map[bool]string{true: "live", false: "forbidden"}[s.model.allows(a.deskView)]
		})
	})
}

func pick[T any](rng *rand.Rand, from []T) T { return from[rng.IntN(len(from))] }

func (s *deskStorm) report() {
	if s.counts["allowed"] == 0 || s.counts["refused"] == 0 {
		s.t.Errorf("the storm has shown nothing: %v", s.counts)
	}
	if s.t.Failed() || testing.Verbose() {
		s.t.Logf("%v\n%s", s.counts, strings.Join(s.lines, "\n"))
	}
}

func (s *deskStorm) note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, fmt.Sprintf("%7.3f ", time.Since(s.began).Seconds())+fmt.Sprintf(format, args...))
}

func (s *deskStorm) changeRow(rng *rand.Rand) {
	if rng.IntN(2) == 0 {
		user, team := pick(rng, deskUsers), pick(rng, deskTeams)
		s.write("members", user+"/"+team, randomMember(rng, user, team, s.softDeletion))
	} else {
		s.write("tickets", pick(rng, deskTickets), randomTicket(rng))
	}
}

// repair gives a row, named by its topic and key, a value that every node can read.
func (s *deskStorm) repair(name string) {
	topic, key, _ := strings.Cut(name, "/")
	if user, team, ok := strings.Cut(key, "/"); ok {
		s.write(topic, key, memberOf(user, team))
	} else {
		s.write(topic, key, ticketOf(pick(s.rng, deskTeams)))
	}
}

func (s *deskStorm) write(topic, key string, value generatedRow) {
	r := row(topic, key, "")
	v := &rowVersion{generatedRow: value, place: topicPartition{topic, r.Partition}, sent: time.Now()}
	s.mu.Lock()
	if value.fields != "" {
		r.Value = fmt.Appendf(nil, `%s"n":%d}`, value.fields, len(s.writes))
	}
	s.writes = append(s.writes, v)
	s.mu.Unlock()
	if topic != "comments" {
		s.note("%s/%s becomes %s", topic, key, r.Value)
	}
	written := make(chan error, 1)
	s.mu.Lock()
	s.model[topic+"/"+key] = append(s.model[topic+"/"+key], v)
	// The producer keeps the order of these calls, so the model has that of Kafka.
	s.producer.Client.Produce(context.Background(), r, func(_ *kafkatest.Record, err error) { written <- err })
	s.mu.Unlock()
	if err := <-written; err != nil {
		s.t.Error(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v.offset, v.confirmed = r.Offset, time.Now()
}

// look notes how far the nodes have read.
func (s *deskStorm) look() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.running {
		if n.down || !n.isUp() {
			continue
		}
		for _, p := range n.bridge.PartitionStatuses() {
			place := topicPartition{p.Topic, p.Partition}
			if all := n.read[place]; len(all) == 0 || all[len(all)-1].next < int64(p.Next) {
				n.read[place] = append(all, reading{int64(p.Next), time.Now()})
			}
		}
	}
}

// judge checks that a node may have allowed or refused a view just now. data is the value of the record that it
// has delivered, if any.
func (s *deskStorm) judge(n *deskNode, v deskView, allowed bool, what string, data []byte) {
	var value struct{ N *int }
	var delivered *rowVersion
	s.mu.Lock()
	if json.Unmarshal(data, &value) == nil && value.N != nil {
		delivered = s.writes[*value.N]
		s.counts["records"]++
	}
	mayAllow, mayRefuse := s.model.answers(n, v, delivered)
	s.counts[map[bool]string{true: "allowed", false: "refused"}[allowed]]++
	s.mu.Unlock()
	if allowed && !mayAllow || !allowed && !mayRefuse {
		s.note("BREACH: %v got %s %s from %s", v, what, data, n.name)
		s.t.Fail()
	}
}

func (s *deskStorm) setLast(a *agent, last string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.last = last
}

// serve connects an agent again and again.
func (s *deskStorm) serve(ctx context.Context, a *agent, rng *rand.Rand) {
	for ctx.Err() == nil {
		time.Sleep(time.Duration(50+rng.IntN(500)) * time.Millisecond)
		node := a.home
		if node < 0 {
			node = rng.IntN(len(s.addrs))
		}
		w, err := dialWire(ctx, s.addrs[node])
		if err != nil {
			continue
		}
		s.mu.Lock()
		n := s.running[node]
		s.mu.Unlock()
		if f, err := w.ask(ctx, 1, map[string]any{"op": "auth", "token": plainToken(s.t, a.user)}); err == nil && f.Op == "authed" {
			for s.follow(ctx, a, w, n) && (a.home >= 0 || rng.IntN(3) > 0) {
				time.Sleep(time.Duration(100+rng.IntN(900)) * time.Millisecond)
				s.askOtherwise(ctx, a, w, n, rng)
			}
		}
		s.setLast(a, "")
		w.close()
	}
}

// follow subscribes, and judges what comes until the subscription ends. It reports whether the connection lasts.
func (s *deskStorm) follow(ctx context.Context, a *agent, w *wire, n *deskNode) bool {
	err := w.send(ctx, map[string]any{"op": "sub", "subject": a.subject(), "state": true})
	for err == nil {
		var f *frame
		if f, err = w.next(ctx); err != nil {
			break
		}
		switch {
		case f.Op == "subbed", f.Op == "msg":
			s.judge(n, a.deskView, true, f.Op, f.Data)
		case f.Op == "live":
			s.setLast(a, "live")
		case (f.Code == "forbidden" || f.Reason == "forbidden") && f.RetryMS == 0:
			s.judge(n, a.deskView, false, f.Op, nil)
			s.setLast(a, "forbidden")
			return true
		case f.Op == "error", f.Op == "unsubbed":
			s.setLast(a, "")
			return true
		}
	}
	return false
}

// loginForArchive is replayCrowd.login. Every second client has the permission in its token, so that the others lose theirs
// in a pass that goes on.
func (s *deskStorm) loginForArchive(ctx context.Context, w *wire, node, client int, team string) (judge func(bool, string), ok bool) {
	s.mu.Lock()
	n := s.running[node]
	s.mu.Unlock()
	v := deskView{user: deskUsers[client/2%len(deskUsers)], team: team}
	token, judge := plainToken(s.t, v.user), func(allowed bool, what string) { s.judge(n, v, allowed, what, nil) }
	if client%2 == 1 {
		token = tokentest.HS256(tokenSecret, tokentest.Claims{
			"sub": "archivist", "exp": time.Now().Add(time.Hour).Unix(), "tidewire": map[string][]string{"sub": {"/" + archiveTopic + "/*"}},
		})
		judge = func(allowed bool, what string) {
			if !allowed {
				s.t.Errorf("the archivist was refused: %s", what)
			}
		}
	}
	f, err := w.ask(ctx, 1, map[string]any{"op": "auth", "token": token})
	return judge, err == nil && f.Op == "authed"
}

// askOtherwise asks for the view over HTTP, or publishes a command.
func (s *deskStorm) askOtherwise(ctx context.Context, a *agent, w *wire, n *deskNode, rng *rand.Rand) {
	if a.team == "" || rng.IntN(2) == 0 {
		status, body := getAs(s.t, n.cfg.Listen, a.user, pick(rng, []string{"/state?", "/state?limit=1&", "/history?"})+"subject="+a.subject())
		s.mu.Lock()
		isSame := slices.Contains(s.running, n) // else its successor may have answered
		s.mu.Unlock()
		if isSame && (status == http.StatusOK || status == http.StatusForbidden) {
			s.judge(n, a.deskView, status == http.StatusOK, fmt.Sprint("status ", status), nil)
		}
		var records []frame
		if isSame && json.Unmarshal([]byte(body), &records) == nil {
			for _, r := range records {
				s.judge(n, a.deskView, true, "a record over HTTP", r.Data)
			}
		}
		return
	}
	// A publish that has left for Kafka may be written later, so it is judged by when it was sent. Rows that are
	// written meanwhile count too.
	s.mu.Lock()
	wasAllowed, _ := s.model.answers(n, a.deskView, nil)
	versions := len(s.model["members/"+a.user+"/"+a.team])
	s.mu.Unlock()
	f, err := w.ask(ctx, 2, map[string]any{"op": "pub", "subject": "/commands/" + a.team, "data": 1})
	s.mu.Lock()
	hasChanged := versions != len(s.model["members/"+a.user+"/"+a.team])
	s.mu.Unlock()
	if err == nil && f.Op == "acked" && !wasAllowed && !hasChanged {
		s.judge(n, a.deskView, true, "acked", nil)
	}
}

func (s *deskStorm) pause(most time.Duration) { time.Sleep(time.Duration(s.rng.Int64N(int64(most)))) }

func (s *deskStorm) noteStart(i int, at time.Time) {
	n := &deskNode{Node: s.nodes[i].node, name: string(s.nodes[i].cfg.NodeID), started: at, read: map[topicPartition][]reading{}}
	if before := s.running[i]; before != nil {
		n.blindUntil = before.blindUntil
	}
	s.running[i] = n
}

// removeSome removes a user from all teams, and moves a ticket.
func (s *deskStorm) removeSome() {
	user := pick(s.rng, deskUsers)
	for _, team := range deskTeams {
		s.write("members", user+"/"+team, generatedRow{})
	}
	s.write("tickets", pick(s.rng, deskTickets), ticketOf(pick(s.rng, deskTeams)))
}

// restart kills or stops one node or all, and starts them again after a removal, perhaps with old files or none.
func (s *deskStorm) restart() {
	nodes := s.rng.Perm(len(s.nodes))
	if s.rng.IntN(4) > 0 {
		nodes = nodes[:1]
	}
	for _, i := range nodes {
		s.mu.Lock()
		s.running[i].down = true
		s.mu.Unlock()
		s.note("%s ends", s.nodes[i].cfg.NodeID)
		pick(s.rng, []func(int){s.kill, s.stop})(i)
	}
	s.removeSome()
	s.pause(2 * time.Second)
	if !s.inTransaction { // unlike Kafka, the embedded one would compact beyond it
		s.fake.Compact()
	}
	for _, i := range nodes {
		if i < stormVoters {
			s.ageFiles(i)
		}
		s.note("%s starts", s.nodes[i].cfg.NodeID)
		s.mu.Lock()
		at := time.Now()
		s.start(i)
		s.noteStart(i, at)
		s.mu.Unlock()
	}
	s.waitReady()
}

// ageFiles may give a voter the files of its states from an earlier end, or none.
func (s *deskStorm) ageFiles(i int) {
	dir := filepath.Join(s.nodes[i].cfg.DataDir, "state")
	s.oldFiles[i] = append(s.oldFiles[i], s.image(dir))
	if s.rng.IntN(2) == 0 {
		return
	}
	err := os.RemoveAll(dir)
	if k := s.rng.IntN(len(s.oldFiles[i])); k > 0 && err == nil {
		s.note("%s gets the files from its end number %d", s.nodes[i].cfg.NodeID, k)
		if _, missing := os.Stat(s.oldFiles[i][k-1]); missing == nil {
			err = os.CopyFS(dir, os.DirFS(s.oldFiles[i][k-1]))
		}
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// cut holds up all between a node and some hosts.
func (s *deskStorm) cut(i int, d time.Duration, hosts ...string) {
	s.note("%s is cut off from %v for %v", s.nodes[i].cfg.NodeID, hosts, d)
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.running[i]
	for _, host := range hosts {
		if host != n.name {
			s.net.Hold(n.name, host, d)
			s.net.Hold(host, n.name, d)
		}
		if until := time.Now().Add(d); host == "broker1" && until.After(n.blindUntil) {
			n.blindUntil = until
		}
	}
}

func (s *deskStorm) someTime() time.Duration { return time.Duration(s.rng.Int64N(int64(longest))) }

func (s *deskStorm) isolate() {
	s.cut(s.rng.IntN(len(s.nodes)), s.someTime(), "n1", "n2", "n3", "e1", "broker1")
	s.removeSome()
}

func (s *deskStorm) holdPeers() {
	s.cut(s.rng.IntN(len(s.nodes)), s.someTime(), "n1", "n2", "n3", "e1")
	s.removeSome()
}

func (s *deskStorm) loseKafka() {
	d := s.someTime()
	for i := range s.nodes {
		s.cut(i, d, "broker1")
	}
}

// shortTransaction restarts nodes that cannot read up to a removal.
func (s *deskStorm) shortTransaction() {
	topic := pick(s.rng, []string{"members", "tickets"})
	s.note("a transaction opens in %s", topic)
	abort := openTransaction(s.t, s.kafka, topic)
	s.inTransaction = true
	s.restart()
	s.inTransaction = false
	s.pause(4 * time.Second)
	s.note("it is aborted")
	abort()
}

// longLag hides a removal from nodes that run, for longer than they may go by the old table.
func (s *deskStorm) longLag() {
	freeze := func(isFrozen bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.isFrozen = isFrozen
	}
	freeze(true)
	defer freeze(false)
	for _, user := range deskUsers {
		for _, team := range deskTeams {
			s.write("members", user+"/"+team, memberOf(user, team))
		}
	}
	time.Sleep(2 * time.Second)
	s.note("a long transaction opens")
	abort := openTransaction(s.t, s.kafka, "members")
	s.removeSome()
	time.Sleep(lagTime + 3*time.Second)
	s.note("it is aborted")
	abort()
}
