package describe

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

func topic(name, values string) Topic {
	return Topic{Name: name, Read: []string{"/" + name + "/*"}, Publish: []string{"/" + name + "/u1"}, Model: Model{Root: "Order", Types: map[string]json.RawMessage{
		"Order": json.RawMessage(`{"properties":{"next":{"$ref":"#/components/schemas/Order"},"note":` + values + `},"type":"object"}`),
	}}}
}

func described(t *testing.T, topics ...Topic) (doc struct {
	Servers    map[string]object
	Operations map[string]object
	Components struct{ Schemas map[string]json.RawMessage }
}) {
	t.Helper()
	if err := json.Unmarshal(AsyncAPI(Server{Host: "x", TLS: true}, topics), &doc); err != nil {
		t.Fatal(err)
	}
	return doc
}

// readPages returns the text of pages, whose paths start at the root of the repository.
func readPages(t *testing.T, paths ...string) string {
	t.Helper()
	var text strings.Builder
	for _, path := range paths {
		page, err := os.ReadFile("../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		text.Write(page)
	}
	return text.String()
}

// The reference has an example of every op in the AsyncAPI description, and names each of its fields.
func TestReferenceHasEveryOpAndField(t *testing.T) {
	page := readPages(t, "docs/protocol.md")
	ops := 0
	for name, text := range described(t).Components.Schemas {
		op, isOp := strings.CutSuffix(name, "Op")
		if !isOp {
			continue
		}
		ops++
		if !strings.Contains(page, `{"op":"`+strings.ToLower(op)+`"`) {
			t.Errorf("the reference has no example of %s", name)
		}
		var schema struct{ Properties object }
		if err := json.Unmarshal(text, &schema); err != nil {
			t.Fatal(err)
		}
		for field := range schema.Properties {
			if !strings.Contains(page, "`"+field+"`") && !strings.Contains(page, `"`+field+`":`) {
				t.Errorf("the reference lacks the field %s of %s", field, name)
			}
		}
	}
	if ops < 24 {
		t.Errorf("only %d ops were found", ops)
	}
}

// Every message in the reference, and in the pages with its details, is valid by the AsyncAPI description.
func TestOpsAreAsDocumented(t *testing.T) {
	pages := readPages(t, "docs/protocol.md", "clients/README.md", "docs/client-behaviour.md", "docs/clients.md",
		"docs/offline.md", "docs/reference/subscriptions.md")
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(AsyncAPI(Server{}, []Topic{topic("orders", "{}")})))
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for _, text := range regexp.MustCompile(`\{"op":"\w+".*\}`).FindAllString(pages, -1) {
		text = strings.ReplaceAll(text, "{…}", "{}")
		value, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		op := value.(object)["op"].(string)
		seen[op] = true
		for _, prefix := range []string{"", "Orders"} {
			if prefix != "" && op != "msg" && op != "pub" {
				continue
			}
			c := jsonschema.NewCompiler()
			c.DefaultDraft(jsonschema.Draft7)
			if err := c.AddResource("asyncapi.json", doc); err != nil {
				t.Fatal(err)
			}
			s, err := c.Compile("asyncapi.json" + refs + prefix + strings.ToUpper(op[:1]) + op[1:] + "Op")
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Validate(value); err != nil {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
	if len(seen) < 13 {
		t.Errorf("only %v were found", seen)
	}
}

// Topics share a type that is the same. If a name would mean different types, each of them gets the
// name of its topic in front, whichever topic comes first. Otherwise an app that uses c's Order
// could get that of a new topic a-b without noticing.
func TestTypesOfTopics(t *testing.T) {
	order := func(name, note string) string {
		return `{"properties":{"next":{"$ref":"#/components/schemas/` + name + `"},"note":` + note + `},"type":"object"}`
	}
	same, also, other := topic("a-b", "{}"), topic("a.b", "{}"), topic("c", `{"type":"string"}`)
	traded := func(name, side string) Topic {
		return Topic{Name: name, Read: []string{"/" + name}, Model: Model{Root: "Trade", Types: map[string]json.RawMessage{
			"Trade": json.RawMessage(`{"$ref":"#/components/schemas/Side"}`), "Side": json.RawMessage(side),
		}}}
	}
	side := Topic{Name: "s", Read: []string{"/s"}, Model: Model{Root: "Side", Types: map[string]json.RawMessage{"Side": json.RawMessage(`{"const":1}`)}}}
	for _, test := range []struct {
		topics      []Topic
		types, data map[string]string
	}{
		{[]Topic{same, also}, map[string]string{"Order": order("Order", "{}"), "a-b.Order": "", "a.b.Order": ""}, map[string]string{"ABMsgOp": "Order", "AB2PubOp": "Order"}},
		{
			[]Topic{same, also, other},
			map[string]string{"Order": "", "a-b.Order": order("a-b.Order", "{}"), "a.b.Order": order("a.b.Order", "{}"), "c.Order": order("c.Order", `{"type":"string"}`)},
			map[string]string{"ABMsgOp": "a-b.Order", "AB2PubOp": "a.b.Order", "CMsgOp": "c.Order"},
		},
		// A type that refers to such a type keeps its name, unless it then means different types
		// itself.
		{[]Topic{side, traded("t", "{}")}, map[string]string{"Side": "", "s.Side": `{"const":1}`, "t.Side": "{}", "Trade": `{"$ref":"#/components/schemas/t.Side"}`}, map[string]string{"TMsgOp": "Trade"}},
		{[]Topic{traded("t", "{}"), traded("u", "[]")}, map[string]string{"Trade": "", "u.Trade": `{"$ref":"#/components/schemas/u.Side"}`, "u.Side": "[]"}, map[string]string{"UMsgOp": "u.Trade"}},
	} {
		doc := described(t, test.topics...)
		for name, want := range test.types {
			if got := string(doc.Components.Schemas[name]); got != want {
				t.Errorf("%d topics: %s: %s, want %s", len(test.topics), name, got, want)
			}
		}
		for name, data := range test.data {
			if got := string(doc.Components.Schemas[name]); !strings.Contains(got, `"data":{"$ref":"#/components/schemas/`+data+`"}`) {
				t.Errorf("%d topics: %s: %s", len(test.topics), name, got)
			}
		}
	}
	// A schema may use names that the description itself needs.
	own := Topic{Name: "x", Read: []string{"/x"}, Model: Model{Root: "MsgOp", Types: map[string]json.RawMessage{"MsgOp": json.RawMessage(`{}`), "XMsgOp": json.RawMessage(`{"title":"mine"}`)}}}
	if s := described(t, own).Components.Schemas; !strings.Contains(string(s["XMsgOp2"]), `"data":{"$ref":"#/components/schemas/x.MsgOp"}`) && !strings.Contains(string(s["XMsgOp"]), `"data":{"$ref":"#/components/schemas/x.MsgOp"}`) {
		t.Errorf("%s %s", s["XMsgOp"], s["XMsgOp2"])
	}
}

// The description has only the operations that a client may use.
func TestOperations(t *testing.T) {
	read, publish := topic("r", "{}"), topic("p", "{}")
	read.Publish, publish.Read = nil, nil
	doc := described(t, read, publish)
	for name, there := range map[string]bool{"subscribeR": true, "deliverR": true, "publishR": false, "subscribeP": false, "deliverP": false, "publishP": true, "auth": true} {
		if (doc.Operations[name] != nil) != there {
			t.Errorf("%s: %v", name, doc.Operations[name])
		}
	}
	if got, _ := json.Marshal(doc.Operations["subscribeR"]["x-subjects"]); string(got) != `["/r/*"]` {
		t.Errorf("%s", got)
	}
	if s := doc.Servers["here"]; s["host"] != "x" || s["protocol"] != "wss" || s["security"] != nil {
		t.Errorf("%v", s)
	}
}
