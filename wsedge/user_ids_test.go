package wsedge_test

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/userids"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/internal/hints"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// A new user has no records yet, so only the form of the id and the records of others can cause a warning.
func TestUserIDsCauseNoWarning(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	countPublishes(e)
	others := map[string]string{"empty": "", "names": "ben", "mails": "ben@example.com", "keycloak": "f:7:ben", "rows": "ben/17", "numbers": "583231"}
	for topic, key := range others {
		e.Node.SetTopic(topic, bridge.TopicView{Partitions: 1, Exposed: true})
		if key != "" {
			e.Node.Put(topic, 0, []byte(key), fmt.Appendf(nil, `{"user":%q}`, key))
		}
	}
	for _, id := range userids.All() {
		for topic := range others {
			for _, key := range []string{id, id + "/*", "acme/" + id} {
				client := e.Dial()
				client.Send(`{"op":"sub","subject":%q,"filter":%q}`, "/"+topic+"/"+key, fmt.Sprintf("user=%q", id))
				wantAdvice(t, topic+"/"+key, nextOp(client, "subbed").Warnings, "")
				client.WS.CloseNow()
			}
			if !strings.ContainsAny(id, ",|=") { // The others need quotes in a filter.
				resp, _ := e.Request("GET", "/history?"+url.Values{"subject": {"/" + topic + "/*"}, "filter": {"user=" + id}}.Encode(), nil)
				wantAdvice(t, topic+" with user="+id, resp.Header.Values("Tidewire-Warning"), "")
			}
		}
		client := e.Dial()
		client.Send(`{"op":"pub","id":1,"subject":%q,"data":1}`, "/one/"+id)
		wantAdvice(t, "pub "+id, nextOp(client, "acked").Warnings, "")
		client.WS.CloseNow()
	}
}

// SAML's persistent ids are random bytes in base64, so some have a slash or a plus in any place.
func TestRandomIDsInBase64CauseNoWarning(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for i := range race.Less(50_000, 1000) {
		id := make([]byte, []int{20, 24, 32, 48}[i%4])
		_, _ = random.Read(id)
		s := subject.Subject{Kind: subject.OneKey, Topic: "t", Key: base64.StdEncoding.AppendEncode(nil, id)}
		unlike := hints.Unlike(&s, [][]byte{[]byte("ben")}, func(*subject.Subject) bool { return false })
		if hint := hints.Spelling(&s) + hints.Written(&s) + unlike; hint != "" {
			t.Fatal(hint)
		}
	}
}

// The examples chat on /chat, while other programs write to the same topic with keys.
func TestSubjectWithoutAKeyCausesNoWarningWhereClientsPublish(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	e.Node.SetTopic("chat", bridge.TopicView{Partitions: 1, Exposed: true, Publish: true})
	e.Node.Put("chat", 0, []byte("room"), []byte("1"))
	resp, _ := e.Request("GET", "/history?subject=/chat", nil)
	wantAdvice(t, "/chat", resp.Header.Values("Tidewire-Warning"), "")
}

// The first partition has only a field with a similar name, and one record of the last has the filter's own.
func TestFilterIsComparedWithAllPartitions(t *testing.T) {
	for _, partitions := range []int32{2, 40} {
		e := edgetest.New(t, cache.Config{}, nil)
		e.Node.SetTopic("events", bridge.TopicView{Partitions: partitions, Exposed: true})
		for i := range 20 * partitions {
			e.Node.Put("events", i%partitions, []byte("k"), []byte(`{"amounts":2}`))
		}
		check := func(want string) {
			t.Helper()
			resp, _ := e.Request("GET", "/history?limit=1&subject=/events/*&filter=amount=250", nil)
			wantAdvice(t, fmt.Sprint(partitions, " partitions"), resp.Header.Values("Tidewire-Warning"), want)
		}
		check("write amounts")
		e.Node.Put("events", partitions-1, []byte("k"), []byte(`{"amount":100}`))
		e.Node.Put("events", partitions-1, []byte("k"), []byte(`{"amounts":2}`))
		check("")
	}
}
