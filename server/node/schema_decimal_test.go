package node

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// headersOfPublish returns the headers that release 0.10.0 gives a publish with a message id.
func headersOfPublish(topic string, key, value []byte) []kgo.RecordHeader {
	var hashed []byte
	for _, part := range [][]byte{[]byte(topic), key, value} {
		hashed = append(binary.AppendUvarint(hashed, uint64(len(part))+1), part...)
	}
	sum := sha256.Sum256(hashed)
	writtenFor := base64.RawURLEncoding.AppendEncode(nil, sum[:12])
	return []kgo.RecordHeader{{Key: bridge.HeaderMid, Value: writtenFor}, {Key: bridge.HeaderFor, Value: writtenFor}}
}

// Keys and values that are only a decimal have a length if Tidewire has published them, and otherwise none. The same
// bytes must give different subjects: live, in a backfill, through a mapping and after a restart.
func TestBareDecimalsOfServicesAndOfOlderReleases(t *testing.T) {
	const topic, window = "eu.ids", "\x00\x00\x00\x00\x00\x00\x00\x07"
	settings := map[string]config.Config{}
	for name, formats := range map[string]string{
		"schema": "eu.ids=schema,eu.ids/key=schema", "connect": "eu.ids=connect", "windowed": "eu.ids=schema,eu.ids/key=windowed:schema",
	} {
		t.Run("settings", func(t *testing.T) { // The subtest restores the environment.
			setEnv(t, map[string]string{
				"TIDEWIRE_KAFKA_TOPICS": topic, "TIDEWIRE_KAFKA_PUBLISH_TOPICS": topic, "TIDEWIRE_KAFKA_FORMATS": formats + ",eu.ids/decimal=without-length",
				"TIDEWIRE_SCHEMA_REGISTRY": "http://registry.invalid", "TIDEWIRE_SUBJECTS": "mine+state=eu.ids:all/${key}",
			})
			var err error
			if settings[name], err = config.FromEnv(); err != nil {
				t.Fatal(err)
			}
		})
	}
	t.Parallel()
	check := func(t *testing.T, from config.Config, hasWindow bool) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, topic, 1, compacted)
		registry := serveRegistry(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(map[string]any{"id": 1, "schema": `{"type":"bytes","logicalType":"decimal","precision":10}`})
		}))
		producer, rows, mapped := kafkatest.NewProducer(t, k.brokers), map[string]string{}, map[string]string{}
		write := func(id int, decimal []byte, headers ...kgo.RecordHeader) {
			producer.Produce(&kafkatest.Record{Topic: topic, Key: decimal, Value: decimal, Headers: headers})
			rows[fmt.Sprintf("/%s/%d", topic, id)], mapped[fmt.Sprint("/mine/all/", id)] = fmt.Sprintf(`"%d"`, id), fmt.Sprintf(`"%d"`, id)
		}
		ofUser := kgo.RecordHeader{Key: bridge.HeaderUser, Value: []byte("anna")}
		writeAll := func(n byte) {
			short := func(n byte) []byte { return written(1, 2, n) } // This is n with a length, or 512+n without.
			if hasWindow {
				// With its window, this key looks like nine bytes after their length.
				producer.Produce(&kafkatest.Record{Topic: topic, Key: append(written(1, 18, n), window...), Value: short(n), Headers: []kgo.RecordHeader{ofUser}})
				key, value := fmt.Sprint(18<<8+int(n), "/7"), fmt.Sprintf(`"%d"`, n)
				rows["/"+topic+"/"+key], mapped["/mine/all/"+key] = value, value
				return
			}
			write(512+int(n), short(n))
			write(int(n), short(n), headersOfPublish(topic, short(n), short(n))...)
			write(int(n)+1, short(n+1), ofUser)
			write(514+int(n), written(1, 4, 2, n+2), ofUser)
			write(int(n)+3, short(n+3), headersOfPublish("ids", short(n+3), short(n+3))...) // MirrorMaker has renamed its topic.
			// A stream processor has copied the headers of the last two.
			write(516+int(n), short(n+4), append(headersOfPublish("commands", nil, nil), ofUser)...)
			write(int(n)+5, written(1, n+5), ofUser)
		}
		writeAll(42)
		c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
			cfg.Registry, cfg.PublishTopics, cfg.SchemaKeys = registry, from.PublishTopics, from.SchemaKeys
			cfg.Records, cfg.Formats, cfg.Mappings, cfg.Decimals = from.Records, from.Formats, from.Mappings, from.Decimals
		})
		addr := func(int) string { return c.addr(0) }
		ofTopic, ofMapping := holdState(t, "/"+topic+"/*", addr), holdState(t, "/mine/all/*", addr)
		ofTopic.await(rows)
		writeAll(62)
		ofTopic.await(rows)
		ofMapping.await(mapped)

		c.stop(0)
		c.start(0)
		c.waitReady()
		holdState(t, "/"+topic+"/*", addr).await(rows)
		if hasWindow {
			return
		}
		_, history := httpDo(t, c, http.MethodGet, "/history/"+topic+"/62", nil, nil)
		var got []struct{ Data string }
		if err := json.Unmarshal(history, &got); err != nil || !slices.Equal(got, []struct{ Data string }{{"62"}}) {
			t.Errorf("the history of 62 is %s, %v", history, err)
		}
		if res, body := httpDo(t, c, http.MethodPost, "/publish/"+topic+"/42", strings.NewReader(`"42"`), nil); res.StatusCode != http.StatusBadRequest {
			t.Errorf("a publish gets %d %s", res.StatusCode, body)
		}
	}
	for name, from := range settings {
		t.Run(name, func(t *testing.T) { simnet.Bubble(t, func(t *testing.T) { check(t, from, name == "windowed") }) })
	}
}

// Apicurio's serializers write the length, so each of their ids has the bytes of another id of Confluent's. Without the
// setting, only Tidewire's own publish and the id that is valid in one way are readable.
func TestBareDecimalsWithALength(t *testing.T) {
	const schemas = "ids=schema,ids/key=schema"
	var settings []config.Config
	for _, formats := range []string{schemas, schemas + ",ids/decimal=with-length", "ids=connect", "ids=connect,ids/decimal=with-length"} {
		t.Run("settings", func(t *testing.T) { // The subtest restores the environment.
			setEnv(t, map[string]string{
				"TIDEWIRE_KAFKA_TOPICS": "ids", "TIDEWIRE_KAFKA_FORMATS": formats, "TIDEWIRE_SCHEMA_REGISTRY": "http://registry.invalid",
			})
			cfg, err := config.FromEnv()
			if err != nil {
				t.Fatal(err)
			}
			settings = append(settings, cfg)
		})
	}
	t.Parallel()
	for _, from := range settings {
		simnet.Bubble(t, func(t *testing.T) {
			k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
			k.create(t, "ids", 1, compacted)
			registry := serveRegistry(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				_ = json.NewEncoder(w).Encode(map[string]any{"id": 1, "schema": `{"type":"bytes","logicalType":"decimal","precision":10}`})
			}))
			producer, rows := kafkatest.NewProducer(t, k.brokers), map[string]string{}
			write := func(id int, isReadable bool, decimal []byte, headers ...kgo.RecordHeader) {
				producer.Produce(&kafkatest.Record{Topic: "ids", Key: decimal, Value: decimal, Headers: headers})
				if isReadable {
					rows[fmt.Sprint("/ids/", id)] = fmt.Sprintf(`"%d"`, id)
				}
			}
			hasSetting := from.DecimalLength("ids") != ""
			writeAll := func(n byte) {
				write(int(n), hasSetting, written(1, 2, n))
				write(512+int(n), hasSetting, written(1, 4, 2, n))
				write(int(n)+1, true, written(1, 2, n+1), kgo.RecordHeader{Key: bridge.HeaderUser, Value: []byte("anna")})
				write(int(n)+2, true, written(1, n+2))
			}
			writeAll(42)
			c := startCluster(t, k, 1, "ids", func(cfg *config.Config) {
				cfg.Registry, cfg.SchemaKeys, cfg.Decimals = registry, from.SchemaKeys, from.Decimals
				cfg.Records, cfg.Formats = from.Records, from.Formats
			})
			list := holdState(t, "/ids/*", func(int) string { return c.addr(0) })
			list.await(rows)
			list.mu.Lock()
			list.expectsUnreadable = !hasSetting
			list.mu.Unlock()
			writeAll(62)
			list.await(rows)
		})
	}
}
