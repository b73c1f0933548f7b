// Package describe makes machine-readable descriptions of what a client may do: AsyncAPI for the
// WebSocket and its topics, OpenAPI for HTTP requests.
package describe

import (
	"bytes"
	"embed"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

//go:embed *.json
var files embed.FS

// A Topic is a topic that the client may use.
type Topic struct {
	Name string
	// Read and Publish are the subjects and patterns to which the client may subscribe and publish.
	Read, Publish []string
	Model
}

// A Model describes the values of a topic.
type Model struct {
	// Root is the name of the values' type, which is in Types. Empty: the values may be anything.
	Root string `json:"root"`
	// Types has JSON Schemas by name, as compact JSON. They refer to each other as
	// #/components/schemas/NAME.
	Types map[string]json.RawMessage `json:"types"`
	// Cut means that the types have only the fields that clients see, and so do not describe publishes.
	Cut bool `json:"cut,omitempty"`
}

// Server is the server that is described.
type Server struct {
	Host  string
	TLS   bool
	Token bool // it accepts or requires a token
}

type object = map[string]any

const refs = "#/components/schemas/"

func ref(to string) object { return object{"$ref": to} }

// parsed returns the embedded files. They must not be changed.
var parsed = sync.OnceValue(func() map[string]object {
	all := make(map[string]object)
	for _, name := range []string{"asyncapi.json", "messages.json", "openapi.json", "ops.json"} {
		text, err := files.ReadFile(name)
		var o object
		if err == nil {
			err = json.Unmarshal(text, &o)
		}
		if err != nil {
			panic(err) // the files are part of the program
		}
		all[name] = o
	}
	return all
})

// copyOf returns a copy of an object, to which fields may be added.
func copyOf(o any) object { return maps.Clone(o.(object)) }

// OpenAPI describes the HTTP requests.
func OpenAPI() []byte {
	doc := copyOf(parsed()["openapi.json"])
	components := copyOf(doc["components"])
	doc["components"], components["schemas"] = components, parsed()["messages.json"]
	return written(doc)
}

// AsyncAPI describes the WebSocket, and the topics in the given order.
func AsyncAPI(at Server, topics []Topic) []byte {
	doc, schemas, messages := copyOf(parsed()["asyncapi.json"]), copyOf(parsed()["messages.json"]), make(object)
	maps.Copy(schemas, parsed()["ops.json"])
	for name := range schemas {
		if op, ok := strings.CutSuffix(name, "Op"); ok {
			messages[strings.ToLower(op)] = message(name, schemas)
		}
	}
	server := object{"host": at.Host, "protocol": "ws"}
	if at.TLS {
		server["protocol"] = "wss"
	}
	if at.Token {
		server["security"] = []any{object{"type": "http", "scheme": "bearer", "description": "In the handshake, or with auth."}}
	}
	doc["servers"] = object{"here": server}
	d := document{copyOf(doc["channels"]), copyOf(doc["operations"]), schemas}
	models := distinct(topics, schemas)
	for _, m := range models {
		for name, text := range m.Types {
			schemas[name] = text
		}
	}
	for i := range topics {
		d.add(&topics[i], models[i].Root)
	}
	doc["channels"], doc["operations"] = d.channels, d.operations
	doc["components"] = object{"messages": messages, "schemas": schemas}
	return written(doc)
}

func written(doc object) []byte {
	text, err := json.Marshal(doc)
	if err != nil {
		panic(err) // a Model's types are valid JSON
	}
	return text
}

// message describes a message whose payload has a type.
func message(schema string, schemas object) object {
	op := schemas[schema].(object)["properties"].(object)
	m := object{"name": op["op"].(object)["const"], "payload": ref(refs + schema)}
	if op["id"] != nil {
		m["correlationId"] = object{"location": "$message.payload#/id"}
	}
	return m
}

type document struct{ channels, operations, schemas object }

// add describes a topic, whose values have the type root: a channel with its messages, and the
// operations that the client may use.
func (d *document) add(t *Topic, root string) {
	name := typeName(t.Name)
	for d.channels[name+"Channel"] != nil {
		name += "2"
	}
	messages, here := make(object), "#/channels/"+name+"Channel"
	d.channels[name+"Channel"] = object{"address": "/ws", "title": t.Name, "messages": messages}
	list := func(names ...string) object {
		var all []any
		for _, m := range names {
			if messages[m] == nil {
				messages[m] = ref("#/components/messages/" + m)
			}
			all = append(all, ref(here+"/messages/"+m))
		}
		return object{"channel": ref(here), "messages": all}
	}
	operation := func(op string, subjects []string, answer string) object {
		o := list(op)
		o["action"], o["reply"], o["x-subjects"] = "receive", list(answer), subjects
		o["description"] = "For the subjects and patterns in x-subjects, and what they cover."
		return o
	}
	if len(t.Read) > 0 {
		if root != "" {
			messages["msg"] = d.typed("MsgOp", name, root)
		}
		deliver := list("msg", "live", "at", "gap", "stale", "fresh", "unsubbed")
		deliver["action"] = "send"
		d.operations["deliver"+name] = deliver
		d.operations["subscribe"+name] = operation("sub", t.Read, "subbed")
		d.operations["unsubscribe"+name] = operation("unsub", t.Read, "unsubbed")
	}
	if len(t.Publish) > 0 {
		if root != "" && !t.Cut {
			messages["pub"] = d.typed("PubOp", name, root)
		}
		d.operations["publish"+name] = operation("pub", t.Publish, "acked")
	}
}

var refTo = regexp.MustCompile(`"\$ref":"` + refs + `(\w+)`)

// distinct returns the topics' models with unique names: each name means one type, and is not the
// name of one of our own types. If a name would mean several types, each gets its topic's name as a
// prefix, including the first. If the first kept the name, a new topic could take it over, and
// programs that use the name would silently get another type.
func distinct(topics []Topic, ours object) []Model {
	types, users, several := make(map[string][]json.RawMessage), make(map[string][]string), make(map[string]bool)
	for i := range topics {
		for name, text := range topics[i].Types {
			types[name] = append(types[name], text)
			for _, to := range refTo.FindAllSubmatch(text, -1) {
				users[string(to[1])] = append(users[string(to[1])], name)
			}
		}
	}
	var divide func(name string)
	divide = func(name string) {
		if several[name] {
			return
		}
		several[name] = true
		for _, user := range users[name] {
			if len(types[user]) > 1 {
				// Types that were the same in several topics now refer to different types.
				divide(user)
			}
		}
	}
	for name, texts := range types {
		if ours[name] != nil || slices.ContainsFunc(texts, func(text json.RawMessage) bool { return !bytes.Equal(text, texts[0]) }) {
			divide(name)
		}
	}
	models := make([]Model, len(topics))
	for i := range topics {
		t := &topics[i]
		called := func(name string) string {
			if several[name] {
				return t.Name + "." + name // no type's own name has a dot
			}
			return name
		}
		models[i] = Model{Root: called(t.Root), Types: make(map[string]json.RawMessage)}
		for name, text := range t.Types {
			models[i].Types[called(name)] = refTo.ReplaceAllFunc(text, func(ref []byte) []byte {
				start := bytes.LastIndexByte(ref, '/') + 1
				return append(slices.Clip(ref[:start]), called(string(ref[start:]))...)
			})
		}
	}
	return models
}

// typed returns the message of an op whose data has a type.
func (d *document) typed(op, topic, data string) object {
	properties := copyOf(d.schemas[op].(object)["properties"])
	delete(properties, "text")
	properties["data"] = ref(refs + data)
	name := topic + op
	for d.schemas[name] != nil {
		name += "2"
	}
	d.schemas[name] = object{"type": "object", "required": d.schemas[op].(object)["required"], "properties": properties}
	return message(name, d.schemas)
}

var words = regexp.MustCompile(`[a-zA-Z0-9]+`)

// typeName returns a topic's name in the form of a type: ShopOrders for shop.orders. Generators
// also name types after channels.
func typeName(topic string) string {
	var name strings.Builder
	for _, word := range words.FindAllString(topic, -1) {
		name.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return name.String()
}
