package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

func TestRequest(t *testing.T) {
	t.Parallel()
	brokers := kafkatest.Fake(t).Brokers()
	for topic, policy := range map[string]string{"commands": "delete", "replies": "compact,delete"} {
		if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), topic, 1, 1, map[string]string{"cleanup.policy": policy}); err != nil {
			t.Fatal(err)
		}
	}
	node := nodetest.Serve(t, 1, brokers, "commands,replies", func(c *config.Config) {
		c.Groups = 1
		c.Auth = &jwtauth.Config{Secret: func() []byte { return shopSecret }, Claim: "tidewire", MaxLifetime: 2 * time.Hour}
	})[0]
	token := tokentest.HS256(shopSecret, tokentest.Claims{
		"sub": "anna 100%", "exp": time.Now().Add(time.Hour).Unix(),
		"tidewire": map[string][]string{"sub": {"/replies/${sub}/*", "/commands/*", "/absent/*"}, "pub": {"/commands/7"}},
	})
	vars := map[string]string{"TIDECTL_NODES": node.Addr(), "TIDECTL_TOKEN": token}
	request := func(args string) *result { return startCmd(t, vars, nil, strings.Fields("request "+args)...) }
	written := func() int { return len(kafkatest.ReadCommitted(t, brokers, "commands")) }

	for args, want := range map[string]string{
		"/commands/7 1 -replies /replies/ben":   "to subscribe to /replies/ben/*",
		"/commands/7 1 -replies /commands/anna": "commands cleanup.policy=compact,delete, if it has only replies, or name it in TIDEWIRE_STATE. Compaction deletes",
		"/commands/7 1 -replies /absent/anna":   "TIDEWIRE_KAFKA_TOPICS absent",
		"/commands/8 1":                         "allowed to publish it",
	} {
		r := request(args)
		if r.wait(t, exitFailed); !strings.Contains(r.err.String(), want) {
			t.Errorf("%s: %s", args, r.err.String())
		}
	}
	if written() != 0 {
		t.Fatal("a refused request was written")
	}

	// Ctrl-C while no backend runs names the id with which the same request is continued.
	r := request(`/commands/7 {"book":2}`)
	eventually(t, "the request", func() bool { return written() == 1 })
	r.cancel()
	r.wait(t, exitFailed)
	mid := regexp.MustCompile(`^tidectl: interrupted\. .* -mid "(\w+)"\n$`).FindStringSubmatch(r.err.String())
	if mid == nil {
		t.Fatalf("err %s", r.err.String())
	}
	same := `/commands/7 {"book":2} -mid ` + mid[1]
	eventually(t, "a timeout after the request was sent", func() bool {
		r := request(same + " -timeout 500ms")
		r.wait(t, exitFailed)
		return strings.Contains(r.err.String(), "is the backend running?")
	})
	r = request(same)
	kafkatest.NewProducer(t, brokers).Produce(&kafkatest.Record{Topic: "replies", Key: []byte("anna 100%/" + mid[1]), Value: []byte(`{"left":8}`)})
	if r.wait(t, exitOK); r.out.String() != `{"left":8}`+"\n" || written() != 1 {
		t.Errorf("%d requests were written; out %s", written(), r.out.String())
	}
}

func TestRequestThatIsNotSent(t *testing.T) {
	cl, vars := cluster(t, 1)
	cl.Node(0).Stop()
	for args, want := range map[string]string{
		"/commands/7":                    "give a subject and a value",
		"/commands/7 a b":                "too many",
		"/commands/7 -":                  "standard input",
		"/commands/7 1":                  "TIDECTL_TOKEN",
		"/commands/7 1 -text -json":      "exclude each other",
		"/commands/7 a -json":            "not JSON",
		"/commands/7 1 -timeout 0":       "above zero",
		"/commands/7 1 -replies /r/an/*": "without a pattern",
	} {
		r := startCmd(t, vars, nil, strings.Fields("request "+args)...)
		if r.wait(t, exitUsage); !strings.Contains(r.err.String(), want) {
			t.Errorf("%s: %s", args, r.err.String())
		}
	}
	r := startCmd(t, vars, nil, "request", "/commands/7", "1", "-replies", "/replies/anna", "-timeout", "50ms")
	if r.wait(t, exitFailed); !strings.Contains(r.err.String(), "was not sent within 50ms") {
		t.Errorf("err %s", r.err.String())
	}
	r = startCmd(t, vars, nil, "request", "/commands/7", "1", "-replies", "/replies/anna")
	eventually(t, "an attempt to connect", func() bool { return r.err.String() != "" })
	r.cancel()
	r.wait(t, exitOK)
}
