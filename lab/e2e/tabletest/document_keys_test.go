package tabletest

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

func TestListOfMongoDBUnderDebezium(t *testing.T) {
	s := newShop(t)
	s.producer.Produce(&kafkatest.Record{
		Topic: "orders", Key: []byte(`{"id":"\"anna\""}`),
		Value: []byte(`{"before":null,"after":"{\"euros\":5000}","source":{"connector":"mongodb"},"op":"c"}`),
	})
	node := nodetest.Start(t, 1, s.brokers, "orders", "TIDEWIRE_GROUPS=1", "TIDEWIRE_KAFKA_FORMATS=orders=debezium")[0]
	want := func(key string, hasRow, hasWarning bool) {
		t.Helper()
		res, err := http.Get("http://" + node.Client + "/state?subject=" + url.QueryEscape("/orders/"+key))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		warning := res.Header.Get("Tidewire-Warning")
		if err != nil || res.StatusCode != http.StatusOK || strings.Contains(string(body), "euros") != hasRow ||
			strings.Contains(warning, "cannot read the keys") != hasWarning {
			t.Errorf("%s: %d %s, the warning %q, %v", key, res.StatusCode, body, warning, err)
		}
	}
	want("anna", false, true)
	want(`"anna"`, false, true)

	node.End(syscall.SIGTERM)
	node.Env = append(node.Env, "TIDEWIRE_KAFKA_FORMATS=orders=debezium,orders/key=mongodb")
	node.Start(t)
	eventually(t, "the node is ready", node.Ready)
	want("anna", true, false)
	want("ben", false, false)
}
