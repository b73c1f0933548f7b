package node

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// withListsByAuthor adds the mapping by, which has a list for each author of chat.
func withListsByAuthor(t *testing.T) func(*config.Config) {
	return func(cfg *config.Config) {
		by, err := bridge.ParseMapping("by+state=chat:${header.tidewire-user}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		cfg.Mappings = append(cfg.Mappings, by)
		cfg.Anonymous, _ = auth.ParseRights([]string{"/chat/*", "/all/*", "/by/*"}, nil)
	}
}

// answerWithCopiedHeaders lets Eva publish the key line, without a message id. A bot then writes the key notice with
// her record's headers.
func (c *aCluster) answerWithCopiedHeaders() {
	t := c.t
	t.Helper()
	token := tokentest.HS256(tokenSecret, tokentest.Claims{"sub": "eva", "exp": time.Now().Add(time.Minute).Unix(), "tidewire": mayPublish("/chat/*")})
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+c.addr(0)+"/publish?subject=/chat/line", strings.NewReader(`{"text":"A refund?"}`))
	req.Header.Set("Authorization", "Bearer "+token)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	if _ = res.Body.Close(); res.StatusCode != http.StatusOK {
		t.Fatalf("the publish gets %s", res.Status)
	}
	bot := c.kafka.client(t, kgo.ConsumeTopics("chat"))
	defer bot.Close()
	question := bot.PollRecords(t.Context(), 1).Records()[0]
	answer := &kgo.Record{Topic: "chat", Key: []byte("notice"), Value: []byte(`{"text":"Approved."}`), Headers: question.Headers}
	if err := bot.ProduceSync(t.Context(), answer).FirstErr(); err != nil {
		t.Fatal(err)
	}
	c.waitIngested("chat")
}

// authorsInState returns the rows of a list by their last segments with their authors, and its ETag.
func authorsInState(t *testing.T, addr, pattern string) (authors map[string]string, etag string) {
	t.Helper()
	head, rows := (&cutTable{t: t}).get(addr, "/state?subject="+pattern)
	var msgs []*frame
	for _, row := range rows {
		msgs = append(msgs, parse(t, row))
	}
	return authorsOf(t, msgs), head.Get("ETag")
}

func TestARecordWithCopiedHeadersHasNoAuthorOnAnyRoute(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := startChat(t, withListsByAuthor(t))
		began := time.Now().UnixMilli()
		live := dial(t, c.addr(2))
		live.sub("/chat/*", "")
		live.backlog("/chat/*")
		c.answerWithCopiedHeaders()
		want := map[string]string{"line": "eva", "notice": ""}
		if got := authorsOf(t, []*frame{live.want("msg"), live.want("msg")}); !maps.Equal(got, want) {
			t.Errorf("live records have %v", got)
		}
		_ = live.c.CloseNow()
		for _, from := range []string{"the cache", "Kafka"} {
			for _, node := range []int{0, 2} {
				for _, prefix := range []string{"/chat/", "/all/x/"} {
					for route, msgs := range readEveryWay(t, c.addr(node), prefix, began) {
						if got := authorsOf(t, msgs); !maps.Equal(got, want) {
							t.Errorf("%s of %s from %s on node %d has %v", route, prefix, from, node, got)
						}
					}
				}
				if rows, _ := authorsInState(t, c.addr(node), "/by/eva/*"); len(rows) != 1 {
					t.Errorf("Eva's list from %s on node %d has %v", from, node, rows)
				}
				_, msgs := getHistory(t, c.addr(node), url.Values{"subject": {"/chat/*"}, "filter": {"header.tidewire-user=eva"}})
				if from == "the cache" && len(msgs) != 1 {
					t.Errorf("a filter for Eva on node %d selects %v", node, authorsOf(t, msgs))
				}
			}
			c.waitEvicted("chat", "all", "by")
		}
	})
}

// Without the topic in TIDEWIRE_KAFKA_PUBLISH_TOPICS, a node stores what 0.12.0 has stored.
func TestStoredListsLoseCopiedAuthorsWhenAppsMayPublish(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := startChat(t, withListsByAuthor(t))
		c.answerWithCopiedHeaders()
		etags := map[string]bool{}
		for _, step := range []struct {
			topics, author string
			rowsOfEva      int
		}{{"plain", "eva", 2}, {"chat", "", 1}} {
			for i := range c.nodes {
				c.stop(i)
			}
			for i, a := range c.nodes {
				a.cfg.PublishTopics, _ = kafkaio.ParseSelectors(step.topics)
				c.start(i)
			}
			c.waitReady()
			for _, node := range []int{0, 2} {
				authors, etag := authorsInState(t, c.addr(node), "/chat/*")
				if want := map[string]string{"line": "eva", "notice": step.author}; !maps.Equal(authors, want) {
					t.Errorf("with publishes to %s, node %d has %v", step.topics, node, authors)
				}
				if rows, _ := authorsInState(t, c.addr(node), "/by/eva/*"); len(rows) != step.rowsOfEva {
					t.Errorf("with publishes to %s, Eva's list on node %d has %v", step.topics, node, rows)
				}
				etags[etag] = true
			}
		}
		if len(etags) != 2 {
			t.Errorf("two different lists have the ETags %v", etags)
		}
	})
}
