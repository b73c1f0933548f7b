package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/internal/mono"
)

const (
	memberships = 1_000_000
	teamsEach   = 5 // of a user, who follows one ticket of each
	teams       = 20_000
	// removalsPerSecond is not scaled: it does not depend on how many are connected.
	removalsPerSecond = 100
	// otherClients is how many clients get records by their tokens alone.
	otherClients = 10
)

// A membersRun is a measurement whose nodes give permissions from tables. Team n has one ticket, number n.
type membersRun struct {
	*measurement
	nodes            *tidewire
	members, tickets *producer
	secret           []byte
	teams            int

	mu      sync.Mutex
	removed map[[2]int]time.Time // by user and team, until the subscription has ended
	delays  histogram
	wrong   int // subscriptions that ended without a removal
}

func userID(n int) string   { return string(appendUUID(nil, 3, n)) }
func teamID(n int) string   { return string(appendUUID(nil, 4, n)) }
func ticketID(n int) string { return string(appendUUID(nil, 5, n)) }

// teamOf returns one of the teams of a user.
func (r *membersRun) teamOf(user, nth int) int { return (user*teamsEach + nth) % r.teams }

func membership(user, team int) []byte { return []byte(userID(user) + "/" + teamID(team)) }

// members lets agents follow tickets by a rule with two conditions, and removes them from their teams.
func (b *bench) members(ctx context.Context, s *Scenario) (map[string]map[string]float64, error) {
	r := &membersRun{teams: max(teamsEach, b.scaled(teams)), removed: map[[2]int]time.Time{}}
	for _, topic := range []**producer{&r.members, &r.tickets} {
		p, err := b.orderTopic(ctx, orderPartitions)
		if err != nil {
			return nil, err
		}
		defer dropTopic(p)
		*topic = p
	}
	agents := max(1, b.scaled(s.Clients)/teamsEach)
	if err := r.fillTables(ctx, b, max(b.scaled(memberships), agents*teamsEach)); err != nil {
		return nil, err
	}
	w, err := b.wallsOf(ServerJWT)
	if err != nil {
		return nil, err
	}
	r.secret = w.secret
	w.env = append(w.env,
		fmt.Sprintf("TIDEWIRE_KAFKA_TOPICS=%s,%s,bench-%d-%d", r.members.topic, r.tickets.topic, b.began.Unix(), b.topics+1),
		"TIDEWIRE_SUBJECTS=team-of+state="+r.tickets.topic+":${key}/${team}/${key}",
		fmt.Sprintf("TIDEWIRE_MEMBER_SUB=/%s/{ticket} if /team-of/{ticket}/{team}/* /%s/${sub}/{team}", r.tickets.topic, r.members.topic))
	if r.nodes, err = b.startTidewire(ctx, b.keysOf(s), w); err != nil {
		return nil, err
	}
	defer r.nodes.close()
	load, err := newLoad(1)
	if err != nil {
		return nil, err
	}
	defer func() { _ = load.Close() }()
	r.measurement = &measurement{b: b, s: s, server: ServerTidewire, sys: r.nodes, load: load}
	if err := r.open(ctx, r.nodes.clients(otherClients)); err != nil {
		return nil, err
	}

	connected, leave := context.WithCancel(ctx)
	var listening sync.WaitGroup
	defer listening.Wait()
	defer leave()
	var arriving errgroup.Group
	arriving.SetLimit(32)
	for user := range agents {
		arriving.Go(func() error { return r.connect(connected, user, &listening) })
	}
	if err := arriving.Wait(); err != nil {
		return nil, err
	}
	v := map[string]float64{"conns": float64(agents)}
	if err := r.measure(ctx, v, agents); err != nil {
		return nil, err
	}
	return map[string]map[string]float64{ServerTidewire: v}, r.drain(ctx, v, int64(r.sent)*otherClients)
}

func (r *membersRun) fillTables(ctx context.Context, b *bench, rows int) error {
	b.o.Progress("  writing %d memberships", rows)
	err := b.fill(ctx, r.members.topic, rows, func(bulk *producer, i int) {
		bulk.write(membership(i/teamsEach, r.teamOf(i/teamsEach, i%teamsEach)), []byte(`{"role":"agent"}`))
	})
	return errors.Join(err, b.fill(ctx, r.tickets.topic, r.teams, func(bulk *producer, i int) {
		bulk.write([]byte(ticketID(i)), fmt.Appendf(nil, `{"team":%q}`, teamID(i)))
	}))
}

// agentFrame has what an agent reads of a frame.
type agentFrame struct {
	Op, Subject, Reason, Message string
	RetryMS                      int `json:"retry_ms"`
}

// nextFrame returns the next frame that is not live or a heartbeat.
func nextFrame(ctx context.Context, c *websocket.Conn) (f agentFrame, err error) {
	for f.Op == "" || f.Op == "live" || f.Op == "hb" || f.Op == "welcome" {
		var text []byte
		if _, text, err = c.Read(ctx); err != nil {
			return f, err
		}
		f = agentFrame{}
		if err := json.Unmarshal(text, &f); err != nil {
			return f, err
		}
	}
	return f, nil
}

// connect subscribes an agent to its tickets on the first node, and then listens until ctx ends.
func (r *membersRun) connect(ctx context.Context, user int, listening *sync.WaitGroup) error {
	claims := jwt.MapClaims{"sub": userID(user), "exp": time.Now().Add(wallsFor).Unix()}
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString(r.secret)
	if err != nil {
		return err
	}
	header := http.Header{"Authorization": {"Bearer " + token}}
	c, _, err := websocket.Dial(ctx, "ws://"+r.nodes.hosts[0]+"/ws", &websocket.DialOptions{HTTPHeader: header})
	if err != nil {
		return err
	}
	teamAt := make(map[string]int)
	for nth := range teamsEach {
		subject := "/" + r.tickets.topic + "/" + ticketID(r.teamOf(user, nth))
		teamAt[subject] = r.teamOf(user, nth)
		if err := subscribeAgent(ctx, c, subject); err != nil {
			return errors.Join(err, c.CloseNow())
		}
	}
	listening.Go(func() {
		defer func() { _ = c.CloseNow() }()
		for f, err := nextFrame(ctx, c); err == nil; f, err = nextFrame(ctx, c) {
			if f.Op == "unsubbed" {
				r.ended(user, teamAt[f.Subject])
			}
		}
	})
	return nil
}

func subscribeAgent(ctx context.Context, c *websocket.Conn, subject string) error {
	ctx, cancel := context.WithTimeout(ctx, openWait)
	defer cancel()
	for {
		if err := c.Write(ctx, websocket.MessageText, fmt.Appendf(nil, `{"op":"sub","subject":%q}`, subject)); err != nil {
			return err
		}
		f, err := nextFrame(ctx, c)
		switch {
		case err != nil || f.Op == "subbed":
			return err
		case f.RetryMS == 0:
			return fmt.Errorf("a member's subscription to %s: %s", subject, f.Message)
		}
		_ = mono.Sleep(ctx, time.Duration(f.RetryMS)*time.Millisecond) // the next write says if ctx has ended
	}
}

func (r *membersRun) ended(user, team int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.removed[[2]int{user, team}]
	if !ok {
		r.wrong++
		return
	}
	delete(r.removed, [2]int{user, team})
	r.delays.add(int64(time.Since(at)))
}

// measure compares a window without removals with one that has them.
func (r *membersRun) measure(ctx context.Context, v map[string]float64, agents int) error {
	if err := r.pace(ctx, r.b.o.Warmup); err != nil {
		return err
	}
	if err := r.window(ctx, v, "usual_"); err != nil {
		return err
	}
	var removing errgroup.Group
	removing.Go(func() error { return r.remove(ctx, agents) })
	if err := errors.Join(r.window(ctx, v, "removing_"), removing.Wait()); err != nil {
		return err
	}
	v["ends_busy"] = v["removing_busy"]
	const lateEnds = 3 * time.Second
	if err := r.pace(ctx, lateEnds); err != nil {
		return err
	}
	m, err := r.nodes.metrics(r.nodes.cluster.List[0].Admin)
	if passes := m["tidewire_permission_recheck_seconds_count"]; passes > 0 {
		v["recheck_ms"] = 1000 * m["tidewire_permission_recheck_seconds_sum"] / passes
	}
	v["members_mb"] = m[fmt.Sprintf("tidewire_state_index_bytes{topic=%q}", r.members.topic)] / 1e6
	r.mu.Lock()
	defer r.mu.Unlock()
	v["ends_p50_ms"], v["ends_p99_ms"] = millis(r.delays.quantile(0.5)), millis(r.delays.quantile(0.99))
	v["ends_max_ms"], v["ends_wrong"] = millis(time.Duration(r.delays.max)), float64(r.wrong+len(r.removed))
	return err
}

// window notes the delay of the other clients, and the CPU time of the first node.
func (r *membersRun) window(ctx context.Context, v map[string]float64, prefix string) error {
	defer r.b.meterCores().note(v, prefix)
	r.load.collect()
	before, _, err1 := r.nodes.usage()
	began := time.Now()
	err2 := r.pace(ctx, r.b.o.Duration)
	after, _, err3 := r.nodes.usage()
	v[prefix+"cores"] = float64(after.cpu-before.cpu) / float64(time.Since(began))
	v[prefix+"p99_ms"] = millis(r.load.collect().groups[0].quantile(0.99))
	return errors.Join(err1, err2, err3)
}

// remove deletes memberships of connected agents for one window, each of another agent as long as there are any.
func (r *membersRun) remove(ctx context.Context, agents int) error {
	began := time.Now()
	for i := range min(agents*teamsEach, max(1, int(r.b.o.Duration.Seconds()*removalsPerSecond))) {
		if err := mono.Sleep(ctx, time.Duration(i)*time.Second/removalsPerSecond-time.Since(began)); err != nil {
			return err
		}
		user := i % agents
		team := r.teamOf(user, i/agents)
		r.mu.Lock()
		r.removed[[2]int{user, team}] = time.Now()
		r.mu.Unlock()
		r.members.write(membership(user, team), nil)
	}
	return r.members.flush(ctx)
}
