package tabletest

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

var update = flag.Bool("update", false, "let TestDatabases write the recordings in testdata")

// A recording has what Debezium wrote in a run of TestDatabases, and what the database answered.
type recording struct {
	Connector map[string]string // of the recipe
	Variables map[string]string // of the node
	Steps     []recordedStep

	seen map[string]bool // the places of the records in Steps
}

type recordedStep struct {
	What    string
	Records []recordedEvent
	Verdict verdict
}

type recordedEvent struct {
	Topic      string
	Key, Value json.RawMessage `json:",omitempty"`
	Headers    []kgo.RecordHeader
}

func (r *recording) topics() []string {
	return strings.Split(r.Variables["TIDEWIRE_KAFKA_TOPICS"], ",")
}

func (r *recording) startNode(t *testing.T, brokers []string) *nodetest.Node {
	env := []string{"TIDEWIRE_GROUPS=1", "TIDEWIRE_KAFKA_GROUP_ID=" + kafkatest.Topic(t), "TIDEWIRE_MAX_FRAMES_PER_SECOND=0"}
	for name, value := range r.Variables {
		env = append(env, name+"="+value)
	}
	return nodetest.Start(t, 1, brokers, r.Variables["TIDEWIRE_KAFKA_TOPICS"], env...)[0]
}

// addStep adds the records that are new since the last step.
func (r *recording) addStep(t *testing.T, brokers []string, what string, v verdict) {
	step := recordedStep{What: what, Verdict: v}
	all := map[string]bool{}
	for _, topic := range r.topics() {
		for _, record := range kafkatest.ReadCommitted(t, brokers, topic) {
			place := fmt.Sprintln(topic, record.Partition, record.Offset)
			all[place] = true
			if !r.seen[place] {
				step.Records = append(step.Records, recordedEvent{topic, record.Key, record.Value, record.Headers})
			}
		}
	}
	r.seen = all
	r.Steps = append(r.Steps, step)
}

// recordingFile is compressed, because each record repeats its schema.
func recordingFile(product string) string { return "testdata/" + product + ".json.gz" }

func (r *recording) save(t *testing.T, product string) {
	var packed bytes.Buffer
	zip, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression) // the level is valid
	encoder := json.NewEncoder(zip)
	encoder.SetEscapeHTML(false)
	if err := errors.Join(encoder.Encode(r), zip.Close(), os.WriteFile(recordingFile(product), packed.Bytes(), 0o644)); err != nil {
		t.Fatal(err)
	}
}

func loadRecording(t *testing.T, product string) (r recording) {
	packed, err := os.ReadFile(recordingFile(product))
	if err != nil {
		t.Fatal(err)
	}
	zip, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		err = json.NewDecoder(zip).Decode(&r)
	}
	if err != nil || len(r.Steps) == 0 {
		t.Fatalf("%s has %d steps: %v", recordingFile(product), len(r.Steps), err)
	}
	return r
}

func TestRecordedDatabases(t *testing.T) {
	if os.Getenv("TIDEWIRE_TEST_EMBEDDED") == "off" {
		t.Skip("TIDEWIRE_TEST_EMBEDDED=off")
	}
	t.Parallel()
	for _, p := range products {
		if p.recorded {
			t.Run(p.name, p.replay)
		}
	}
}

func (p product) replay(t *testing.T) {
	run := loadRecording(t, p.name)
	if !maps.Equal(run.Connector, readRecipe(t, p.heading).connector) {
		t.Fatal("docs/debezium.md has another connector than the recording: run make tables RECORD=1")
	}
	brokers := kafkatest.Fake(t).Brokers()
	for _, topic := range run.topics() {
		if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), topic, 3, 1, compacted); err != nil {
			t.Fatal(err)
		}
	}
	node, producer := run.startNode(t, brokers), kafkatest.NewProducer(t, brokers)
	for _, step := range run.Steps {
		var records []*kafkatest.Record
		for _, e := range step.Records {
			records = append(records, &kafkatest.Record{Topic: e.Topic, Key: e.Key, Value: e.Value, Headers: e.Headers})
		}
		producer.Produce(records...)
		step.Verdict.await(t, step.What, node.Client)
	}
	wantNoFaultOfConnector(t, node)
}
