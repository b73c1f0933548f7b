package registrytest

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

const serializers = "../../../testdata/serializers/run.sh"

// A libraryCase is a line that testdata/serializers/cases.py prints and explains.
type libraryCase struct {
	Schema, Referenced map[string]any
	Published, Read    json.RawMessage
	Written            *string
	Refusal            string
}

// Nodes read what Confluent's and Google's libraries for Python write. A publish has the same bytes, as a value and as
// a key, or is refused for the expected reason. Only a Protobuf value may have its fields in another order.
// TIDEWIRE_TEST_SERIALIZERS_SEED selects other schemas and values.
func TestPythonSerializers(t *testing.T) {
	installedBy(t, serializers)
	for _, run := range []struct{ script, protobuf string }{
		{"decimals", "upb"}, {"rules", "upb"}, {"messages", "upb"}, {"messages", "python"},
	} {
		t.Run(run.script+"-"+run.protobuf, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), serializers, run.script, cmp.Or(os.Getenv("TIDEWIRE_TEST_SERIALIZERS_SEED"), "1"))
			cmd.Env = append(os.Environ(), "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION="+run.protobuf)
			var errs strings.Builder
			cmd.Stderr = &errs
			out, err := cmd.Output()
			if err != nil {
				t.Fatalf("%v\n%s", err, errs.String())
			}
			// Virtual time skips the second that a refusal waits before it asks the registry again.
			synctest.Test(t, func(t *testing.T) { checkLibraryCases(t, out) })
		})
	}
}

func checkLibraryCases(t *testing.T, lines []byte) {
	var equal, refused int
	for line := range bytes.Lines(lines) {
		var c libraryCase
		var compact bytes.Buffer
		if err := errors.Join(json.Compact(&compact, line), json.Unmarshal(compact.Bytes(), &c)); err != nil {
			t.Fatal(err)
		}
		if err := c.check(t); err != nil {
			t.Fatalf("%v\n%s", err, line)
		}
		if c.Refusal == "" {
			equal++
		} else {
			refused++
		}
	}
	t.Logf("%d publishes have the library's bytes, and %d are refused", equal, refused)
	if min(equal, refused) < 20 {
		t.Error("the script generates too few cases of one kind")
	}
}

// RoundTrip answers as a registry that has the case's schema for every subject and id.
func (c *libraryCase) RoundTrip(q *http.Request) (*http.Response, error) {
	var answer any = c.Schema
	if strings.HasPrefix(q.URL.Path, "/associations/") {
		answer = []any{}
	}
	if strings.HasPrefix(q.URL.Path, "/subjects/referenced/") {
		answer = c.Referenced
	}
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(answer)
	return w.Result(), err
}

func (c *libraryCase) check(t *testing.T) error {
	registry, err := schema.NewRegistry(schema.RegistryConfig{URLs: []string{"http://registry.invalid"}, Transport: c})
	if err != nil {
		return err
	}
	var want []byte
	asKey := c.Published
	if c.Written != nil {
		if want, err = hex.DecodeString(*c.Written); err != nil {
			return err
		}
		c.Schema["id"] = binary.BigEndian.Uint32(want[1:])
		if asKey, err = c.read(t, registry, want); err != nil {
			return err
		}
	}
	value, err := registry.Encode(t.Context(), "topic", c.Published)
	if c.Schema["schemaType"] == "PROTOBUF" && c.Refusal == "" && len(value) == len(want) {
		if _, err := c.read(t, registry, value); err == nil {
			value = want
		}
	}
	if err := c.judge("value", value, want, err); err != nil {
		return err
	}
	if strings.Contains(string(asKey), `"[M.more]"`) && c.Refusal == "" {
		return nil // With a registry, the subject of a key has no extensions.
	}
	text, _ := bridge.KeyText(asKey)
	key, err := registry.EncodeKey(t.Context(), "topic", text)
	return c.judge("key", key, want, err)
}

// read returns the JSON that apps get of the library's bytes, if it has the expected value.
func (c *libraryCase) read(t *testing.T, registry *schema.Registry, written []byte) ([]byte, error) {
	var id bridge.SchemaID
	copy(id[12:], written[1:])
	s, err := registry.Schema(t.Context(), id)
	if err != nil {
		return nil, err
	}
	reader, err := registry.Reader(s)
	if err != nil {
		return nil, err
	}
	if decided := reader.(port.DecimalReader).ForLength(port.DecimalWithoutLength); decided != nil {
		reader = decided // The manual names this setting for Confluent's serializers.
	}
	text, err := reader.AppendJSON(nil, written[5:])
	var got, want any
	if err := errors.Join(err, json.Unmarshal(text, &got), json.Unmarshal(c.Read, &want)); err != nil || !reflect.DeepEqual(got, want) {
		return nil, fmt.Errorf("apps get %s, %v", text, err)
	}
	return text, nil
}

func (c *libraryCase) judge(part string, got, want []byte, err error) error {
	if c.Refusal == "" && err == nil && bytes.Equal(got, want) ||
		c.Refusal != "" && err != nil && regexp.MustCompile(c.Refusal).MatchString(err.Error()) {
		return nil
	}
	return fmt.Errorf("the %s is published as %x, %v", part, got, err)
}
