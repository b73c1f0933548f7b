package node

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// startChat starts two voters and an edge node. The topic chat and its mapping all show the author. The topic cut has a
// projection that names the node's other headers, and plain has none. Everybody may read them.
func startChat(t *testing.T, changes ...func(*config.Config)) *aCluster {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	for _, topic := range []string{"chat", "cut", "plain"} {
		k.create(t, topic, 1, map[string]string{"cleanup.policy": "compact"})
	}
	all, err := bridge.ParseMapping("all+state=chat:x/${key}")
	if err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, k, 2, "chat,cut,plain", func(cfg *config.Config) {
		withEdges(cfg)
		cfg.PublishTopics, cfg.Mappings, cfg.CacheTTL = cfg.Topics, []*bridge.Mapping{all}, 30*time.Second
		cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(tokenSecret) }, Claim: "tidewire"}
		cfg.Anonymous, _ = auth.ParseRights([]string{"/chat/*", "/all/*", "/cut/*", "/plain/*"}, nil)
		const others = "text|header.tidewire-mid|header.tidewire-for"
		cfg.Fields = fieldLists(t, map[string]string{
			"chat": others + "|header.tidewire-user", "all": "text|header.tidewire-user", "cut": others,
		})
		for _, change := range changes {
			change(cfg)
		}
	})
	c.addEdge("e1")
	return c
}

// authorsOf returns the author of each subject, and fails the test for any other header.
func authorsOf(t *testing.T, msgs []*frame) map[string]string {
	t.Helper()
	authors := map[string]string{}
	for _, m := range msgs {
		author, hasAuthor := m.Headers[bridge.HeaderUser].(string)
		if len(m.Headers) > 1 || len(m.Headers) == 1 && !hasAuthor {
			t.Errorf("%s has the headers %v", m.Subject, m.Headers)
		}
		authors[m.Subject[strings.LastIndexByte(m.Subject, '/')+1:]] = author
	}
	return authors
}

func TestAProjectionShowsTheAuthorOnEveryRoute(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := startChat(t)
		began := time.Now().UnixMilli()
		live := dial(t, c.addr(2))
		live.sub("/chat/*", "")
		live.backlog("/chat/*")
		eva := dial(t, c.addr(2)).logIn("eva", mayPublish("/chat/*", "/cut/*", "/plain/*"))
		for _, topic := range []string{"chat", "cut", "plain"} {
			eva.pub("/"+topic+"/line", "1", `,"data":{"text":"hi","tidewire-user":"ben"},"ack":"replicated"`)
			kafkatest.NewProducer(t, c.kafka.brokers).Produce(&kafkatest.Record{Topic: topic, Key: []byte("notice"), Value: []byte(`{"text":"closed"}`)})
			c.waitIngested(topic)
		}
		shown, hidden := map[string]string{"line": "eva", "notice": ""}, map[string]string{"line": "", "notice": ""}
		if got := authorsOf(t, []*frame{live.want("msg"), live.want("msg")}); !maps.Equal(got, shown) {
			t.Errorf("live records have %v", got)
		}
		_, _ = live.c.CloseNow(), eva.c.CloseNow()
		for _, from := range []string{"the cache", "Kafka"} {
			for _, node := range []int{0, 2} {
				for prefix, want := range map[string]map[string]string{"/chat/": shown, "/all/x/": shown, "/cut/": hidden, "/plain/": hidden} {
					for route, msgs := range readEveryWay(t, c.addr(node), prefix, began) {
						if got := authorsOf(t, msgs); !maps.Equal(got, want) {
							t.Errorf("%s of %s from %s on node %d has %v, want %v", route, prefix, from, node, got, want)
						}
					}
				}
			}
			c.waitEvicted("chat", "all", "cut", "plain")
		}
	})
}

// readEveryWay returns the records of the keys line and notice by route.
func readEveryWay(t *testing.T, addr, prefix string, since int64) map[string][]*frame {
	t.Helper()
	routes, pattern := map[string][]*frame{}, prefix+"*"
	for _, how := range []string{`,"state":true`, `,"state":true,"limit":5`, fmt.Sprint(`,"since":`, since)} {
		k := dial(t, addr)
		k.sub(pattern, how)
		routes["sub"+how] = k.backlog(pattern)
		_ = k.c.CloseNow()
	}
	for _, key := range []string{"line", "notice"} {
		_, msgs := subLast(t, addr, prefix+key, 5)
		_, page := getHistory(t, addr, url.Values{"subject": {prefix + key}, "last": {"5"}})
		routes["last"], routes["/history"] = append(routes["last"], msgs...), append(routes["/history"], page...)
	}
	_, rows := (&cutTable{t: t}).get(addr, "/state?subject="+pattern)
	for _, row := range rows {
		routes["/state"] = append(routes["/state"], parse(t, row))
	}
	routes["/sse"] = openStream(t, addr, "", url.Values{"subject": {pattern}, "state": {"true"}}).backlog(1)
	routes["an SDK"] = publicationsOf(t, addr, pattern, nil, 2)
	return routes
}

// publicationsOf returns the first rows of an SDK's list, with the tags that come from headers.
func publicationsOf(t *testing.T, addr string, channel string, filter *cf.FilterNode, n int) (msgs []*frame) {
	t.Helper()
	l := &sdkList{t: t, request: cf.SubscribeRequest{Channel: channel, Tf: filter, Data: cf.Raw(`{"state":true}`)}}
	l.connect(addr)
	defer func() { _ = l.ws.CloseNow() }()
	for r := range l.replies {
		if r.Error != nil {
			t.Fatal(r.Error)
		}
		// A record that the state has yet to index comes after the list, and as tidewire-left if the filter rejects it.
		if pub := r.Push.GetPub(); pub != nil && pub.Tags["tidewire-left"] == "" {
			m := &frame{Subject: pub.Tags["tidewire-subject"], Headers: map[string]any{}}
			for name, value := range pub.Tags {
				if name != "tidewire-subject" && name != "tidewire-ts" {
					m.Headers[name] = value
				}
			}
			if msgs = append(msgs, m); len(msgs) == n {
				break
			}
		}
	}
	return msgs
}

func TestNoClientSetsOrRemovesTheAuthor(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := startChat(t)
		eva := dial(t, c.addr(2)).logIn("eva", mayPublish("/chat/*"))
		token := tokentest.HS256(tokenSecret, tokentest.Claims{"sub": "eva", "exp": time.Now().Add(time.Minute).Unix(), "tidewire": mayPublish("/chat/*")})
		for _, name := range []string{"tidewire-user", "Tidewire-User", "TIDEWIRE-USER", `\u0074idewire-user`, `tidewire\u002duser`, "TİDEWİRE-USER"} {
			for _, value := range []string{`"ben"`, `""`, "null"} {
				eva.refused("bad_request", `"op":"pub","subject":"/chat/forged","data":{},"headers":{"%s":%s}`, name, value)
			}
		}
		for header, status := range map[string]int{
			"Tidewire-Header-Tidewire-User": http.StatusBadRequest, "tidewire-header-tidewire-user": http.StatusBadRequest, "Tidewire-User": http.StatusOK,
		} {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+c.addr(0)+"/publish?subject=/chat/posted", strings.NewReader(`{}`))
			req.Header = http.Header{header: {"ben"}, "Authorization": {"Bearer " + token}}
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			if _ = res.Body.Close(); res.StatusCode != status {
				t.Errorf("a publish with %s gets %s", header, res.Status)
			}
		}
		want := map[string]string{"posted": "eva"}
		for key, rest := range map[string]string{
			"near": `"data":{},"headers":{" tidewire-user":"ben","tidewire_user":"ben","Tidewire-Note":"allowed"}`, "text": `"text":"no object"`, "null": `"null":true`,
		} {
			eva.pub("/chat/"+key, key, `,"ack":"replicated",`+rest)
			want[key] = "eva"
		}
		kafkatest.NewProducer(t, c.kafka.brokers).Produce(&kafkatest.Record{Topic: "chat", Key: []byte("a-notice"), Value: []byte(`{}`)})
		c.waitIngested("chat")
		_, msgs := getHistory(t, c.addr(0), url.Values{"subject": {"/chat/*"}, "filter": {"header.tidewire-user"}})
		if got := authorsOf(t, msgs); !maps.Equal(got, want) {
			t.Errorf("the records have the authors %v, want %v", got, want)
		}
		ofEva := &cf.FilterNode{Key: bridge.HeaderUser, Cmp: "eq", Val: "eva"}
		if got := slices.Sorted(maps.Keys(authorsOf(t, publicationsOf(t, c.addr(0), "/chat/*", ofEva, 2)))); !slices.Equal(got, []string{"near", "posted"}) {
			t.Errorf("an SDK's filter for the author selects %v", got)
		}
	})
}

func TestAProjectionOfTheWholeValueShowsTheAuthorOfBytesAndText(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := startChat(t, func(cfg *config.Config) {
			cfg.Fields = fieldLists(t, map[string]string{"chat": "*|header.tidewire-user", "all": "*|header.tidewire-user"})
		})
		began := time.Now().UnixMilli()
		eva := dial(t, c.addr(2)).logIn("eva", mayPublish("/chat/*"))
		eva.pub("/chat/line", "1", `,"b64":"yAE=","headers":{"hidden":"1"},"ack":"replicated"`)
		eva.pub("/chat/notice", "2", `,"text":"hi","ack":"replicated"`)
		eva.refused("bad_request", `"op":"pub","subject":"/chat/line","data":{},"edit":true`) // It would erase the header.
		_ = eva.c.CloseNow()
		c.waitIngested("chat")
		for _, from := range []string{"the cache", "Kafka"} {
			for _, node := range []int{0, 2} {
				for _, prefix := range []string{"/chat/", "/all/x/"} {
					for route, msgs := range readEveryWay(t, c.addr(node), prefix, began) {
						if got := authorsOf(t, msgs); !maps.Equal(got, map[string]string{"line": "eva", "notice": "eva"}) {
							t.Errorf("%s of %s from %s on node %d has %v", route, prefix, from, node, got)
						}
						for _, m := range msgs {
							if route != "an SDK" && string(m.B64) != "\xc8\x01" && (m.Text == nil || *m.Text != "hi") {
								t.Errorf("%s of %s from %s on node %d lacks the value of %s", route, prefix, from, node, m.Subject)
							}
						}
					}
				}
			}
			c.waitEvicted("chat", "all")
		}
		if omitted := c.nodes[0].node.bridge.Unlisted(); len(omitted) > 0 {
			t.Errorf("the node reports the records as omitted: %v", omitted)
		}
	})
}
