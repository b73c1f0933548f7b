package jstest

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// describedTopics has schemas of all kinds, with texts and types that code generators and pages may
// get wrong.
var describedTopics = map[string]map[string]any{
	"trades": {"id": 1, "schema": `{"type":"record","name":"Trade","namespace":"demo","doc":"One <b>trade</b> *here*","fields":[{"name":"trader","type":"string"},
		{"name":"symbol","type":"string","doc":"\"quoted\" */ \\"},{"name":"lots","type":"int"},{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
		{"name":"side","type":["null",{"type":"enum","name":"Side","symbols":["BUY","SELL"]}],"default":null},{"name":"before","type":["null","Trade"],"default":null}]}`},
	"shop.orders": {"id": 2, "schemaType": "PROTOBUF", "schema": `syntax = "proto3"; import "google/protobuf/timestamp.proto"; message Basket {
		message Line { int64 id = 1; } google.protobuf.Timestamp at = 2; map<string, Line> lines = 3; oneof how { string card = 4; bytes code = 5; } enum Side { A = 0; } Side side = 6; }`},
	"shop-orders": {"id": 3, "schemaType": "JSON", "schema": `{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"https://x/y.json","title":"Order of a shop","type":"object",
		"properties":{"line":{"$ref":"#/$defs/Line"},"next":{"$ref":"#"},"null":{"oneOf":[{"type":"null"},{"const":1}]}},"$defs":{"Line":{"prefixItems":[{"type":"string"}],"minimum":"x"}},"required":["line"]}`},
}

func startRegistry(t *testing.T) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for topic, answer := range describedTopics {
			if strings.HasPrefix(r.URL.Path, "/subjects/"+topic+"-value/") {
				_ = json.NewEncoder(w).Encode(answer)
				return
			}
		}
		w.WriteHeader(http.StatusNotFound)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// A node's descriptions of its topics and requests pass the official validators. The commands of
// docs/topics.md, as they stand there, make types of them that fit the client.
func TestTypedModels(t *testing.T) {
	needNode(t)
	out, err := exec.CommandContext(t.Context(), root+"testdata/describe/install.sh").Output()
	if err != nil && os.Getenv("TIDEWIRE_TEST_NODE") != "required" {
		t.Skipf("NOT RUN: the validators cannot be installed with npm: %v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	tools := strings.TrimSpace(string(out))
	formats := make(map[string]native.Format)
	for topic := range describedTopics {
		formats[topic] = native.FormatSchema
	}
	registry := &schema.RegistryConfig{URLs: []string{startRegistry(t)}, Transport: http.DefaultTransport}
	topics := []string{"trades", "shop.orders", "shop-orders", "session"}
	kafka, all := kafkatest.Fake(t, kfake.SeedTopics(1, topics...)), strings.Join(topics, ",")
	addr := nodetest.Serve(t, 1, kafka.Brokers(), all, func(c *config.Config) {
		c.PublishTopics, c.Formats, c.Registry = nodetest.Selectors(t, all), formats, registry
	})[0].Addr()
	run(t, tools, "node", "check.mjs", "http://"+addr)

	page, err := os.ReadFile(root + "docs/topics.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Typed models")
	blocks := regexp.MustCompile("(?s)```(?:sh|ts)\n(.*?)```").FindAllStringSubmatch(section, -1)
	if len(blocks) != 2 {
		t.Fatalf("the page has %d blocks, want a command and a program that uses its file", len(blocks))
	}
	project := install(t)
	if err := os.MkdirAll(filepath.Join(project, "node_modules", ".bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(filepath.Join(tools, "node_modules", ".bin", "quicktype"), filepath.Join(project, "node_modules", ".bin", "quicktype")); err != nil {
		t.Fatal(err)
	}
	tsc, err := filepath.Abs(filepath.Join(clientDir, "node_modules", ".bin", "tsc"))
	if err != nil {
		t.Fatal(err)
	}
	run(t, project, "sh", "-ec", strings.ReplaceAll(blocks[0][1], "127.0.0.1:8080", addr))
	write(t, filepath.Join(project, "app.ts"), blocks[1][1]+`
// @ts-expect-error: there is no such field
(trade: Trade) => trade.lot;
`)
	run(t, project, tsc, "--noEmit", "--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "nodenext", "app.ts")
}
