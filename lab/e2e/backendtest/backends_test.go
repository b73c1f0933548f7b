package backendtest

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/internal/testutil/userids"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }

const (
	// waitTime limits every wait. It is long because machines are shared.
	waitTime = 90 * time.Second
	secret   = "of the tokens in the test of backends"
	invalid  = `{"refused":"Name a show, and book 1 to 10 seats."}`
)

var eventually = wait.Sparingly(waitTime)

func TestBackends(t *testing.T) {
	t.Run("fake", func(t *testing.T) {
		if os.Getenv("TIDEWIRE_TEST_EMBEDDED") == "off" {
			t.Skip("TIDEWIRE_TEST_EMBEDDED=off")
		}
		testBackends(t, kafkatest.At(t, kafkatest.Fake(t).Brokers()))
	})
	versions := kafkatest.Versions()
	newest := versions[len(versions)-1]
	t.Run("kafka-"+newest, func(t *testing.T) {
		// The examples have fixed names for their topics, so they need a Kafka of their own.
		testBackends(t, kafkatest.Start(t, kafkatest.Options{Version: newest}))
	})
}

func testBackends(t *testing.T, kafka *kafkatest.Cluster) {
	kafka.CreateTopic("commands", 1, nil)
	kafka.CreateTopic("replies", 3, map[string]string{"cleanup.policy": "compact,delete"})
	kafka.CreateTopic("stolen", 1, nil)
	nodes := nodetest.Start(t, 3, kafka.Brokers(), "commands,replies", "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+secret,
		"TIDEWIRE_USER_SUB=/replies/${sub}/*", "TIDEWIRE_USER_PUB=/commands/*")
	for i, b := range []backend{goBackend, pythonBackend} {
		language := []string{"go", "python"}[i]
		t.Run(language, func(t *testing.T) {
			s := &stage{t: t, brokers: kafka.Brokers(), nodes: nodetest.Addresses(nodes), user: "zoë 100% " + fmt.Sprint(i)}
			s.group = "seats-" + language
			s.command = append(b(t), strings.Join(s.brokers, ","), filepath.Join(t.TempDir(), "seats.db"))
			s.run(fmt.Sprint("/commands/show", i))
		})
	}
}

// A stage has one backend and one user.
type stage struct {
	t       *testing.T
	brokers []string
	nodes   []string
	user    string
	group   string
	command []string
}

func (s *stage) run(show string) {
	t, app := s.t, s.client(s.user)
	s.skipEarlierRequests()

	// The backend is killed after it has booked and replied, and before it commits the offset.
	first := s.start(fullPipe(t))
	s.ask(app, show, "a", `{"book":2}`, `{"left":8}`)
	first.Kill()
	running := s.start(io.Discard)
	eventually(t, "Kafka to give the request again", func() bool { return len(s.replies("a")) == 2 })
	if got := s.replies("a"); got[0] != got[1] {
		t.Errorf("one request has the replies %q", got)
	}
	s.ask(s.client(s.user), show, "a", `{"book":2}`, `{"left":8}`)
	s.ask(app, show, "b", `{"book":1}`, `{"left":7}`)

	// The same id from another user is another request.
	s.ask(s.client(userids.Auth0+s.group), show, "a", `{"book":1}`, `{"left":6}`)
	s.ask(app, show, "c", `{"book":7}`, `{"refused":"Too few seats are left."}`)

	header := func(key, value string) kgo.RecordHeader { return kgo.RecordHeader{Key: key, Value: []byte(value)} }
	for _, headers := range [][]kgo.RecordHeader{
		nil,
		{header(bridge.HeaderMid, "anonymous")},
		{header(bridge.HeaderUser, s.user), {Key: bridge.HeaderMid}},
		{header(bridge.HeaderUser, strings.Repeat("u", 40_000)), header(bridge.HeaderMid, "long")},
		{header(bridge.HeaderUser, s.user+"/b"), header(bridge.HeaderMid, "slash")}, // s.user could read this reply
	} {
		key := []byte(strings.TrimPrefix(show, "/commands/"))
		kafkatest.NewProducer(t, s.brokers).Produce(&kafkatest.Record{Topic: "commands", Key: key, Value: []byte(`{"book":1}`), Headers: headers})
	}
	junk := []string{"", "text", "\xff\xfe\x00", "null", "[]", "{}", `{"book":-1}`, `{"book":true}`, `{"book":"1"}`, `{"book":1.5}`,
		`{"book":` + strings.Repeat("9", 5000) + `}`, strings.Repeat("[", 20_000)}
	for i, value := range junk {
		s.ask(app, show, fmt.Sprint("junk", i), value, invalid)
	}
	if got := s.replies("b/slash"); len(got) > 0 {
		t.Fatalf("the user can read the replies %q of another one, whose name has a slash", got)
	}
	s.ask(app, "/commands", "no key", `{"book":1}`, invalid)
	s.expect(app, show, tidewire.Message{Mid: "null", Value: tidewire.Null()}, invalid)
	s.ask(app, show, "d", `{"book":6}`, `{"left":0}`)
	if got := kafkatest.ReadCommitted(t, s.brokers, "stolen"); len(got) > 0 {
		t.Errorf("the backend has written %d records to a topic that a client has named", len(got))
	}
	s.addCopy(running)
	s.ask(app, show, "two copies", "{}", invalid)
}

// addCopy starts a second backend, and waits until both are in the consumer group. It gets a database of its own,
// because only one process can open a file of bbolt.
func (s *stage) addCopy(running *child.Process) {
	s.command[len(s.command)-1] += ".copy"
	s.start(io.Discard)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(s.brokers...))
	if err != nil {
		s.t.Fatal(err)
	}
	defer kafka.Close()
	eventually(s.t, "a group of two", func() bool {
		select {
		case <-running.Exited:
			s.t.Fatalf("the second copy has ended the first: %v", running.Err)
		default:
		}
		answer, err := (&kmsg.DescribeGroupsRequest{Groups: []string{s.group}}).RequestWith(s.t.Context(), kafka)
		return err == nil && len(answer.Groups) == 1 && answer.Groups[0].State == "Stable" && len(answer.Groups[0].Members) == 2
	})
}

// skipEarlierRequests deletes what the other backend has got, because this one has a consumer group of its own.
func (s *stage) skipEarlierRequests() {
	if err := kafkatest.Admin(s.brokers).DeleteRecords(s.t.Context(), "commands", 0, -1); err != nil {
		s.t.Fatal(err)
	}
}

func (s *stage) start(stdout io.Writer) *child.Process {
	cmd := exec.Command(s.command[0], s.command[1:]...)
	cmd.Stdout = stdout
	return nodetest.Program(s.t, "the backend", cmd)
}

func (s *stage) client(user string) *tidewire.Client {
	claims := tokentest.Claims{"sub": user, "exp": time.Now().Add(time.Hour).Unix()}
	token := tokentest.HS256(secret, claims)
	client, err := tidewire.New(tidewire.Config{Nodes: s.nodes, Token: token, Replies: tidewire.Subject("replies", user), OnWarning: nodetest.WantNoAdvice(s.t)})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { client.Close() })
	return client
}

func (s *stage) ask(app *tidewire.Client, subject, mid, value, want string) {
	s.t.Helper()
	s.expect(app, subject, tidewire.Message{Mid: mid, Value: tidewire.Bytes([]byte(value))}, want)
}

func (s *stage) expect(app *tidewire.Client, subject string, m tidewire.Message, want string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), waitTime)
	defer cancel()
	m.Headers = map[string]string{"kafka_replyTopic": "stolen"}
	reply, err := app.Request(ctx, subject, m)
	if err != nil {
		s.t.Fatal(err)
	}
	if got := string(reply.Value()); got != want {
		s.t.Fatalf("request %q has the reply %s, want %s", m.Mid, got, want)
	}
}

// replies returns what Kafka has under the key of one of the user's requests.
func (s *stage) replies(mid string) (values []string) {
	for _, r := range kafkatest.ReadCommitted(s.t, s.brokers, "replies") {
		if string(r.Key) == s.user+"/"+mid {
			values = append(values, string(r.Value))
		}
	}
	return values
}
