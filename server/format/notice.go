package format

import (
	"fmt"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// A notice is a sign in the records that lists differ from their table. It is a message for an
// operator, with a place for the topic's name.
type notice string

const (
	truncated notice = "the table of topic %s was truncated, and lists still have its old rows: " +
		"delete the topic, create it again, and let the connector take a new snapshot. Empty a table with DELETE"
	unavailable notice = "rows of topic %s have __debezium_unavailable_value in the place of long values that did not change: " +
		"run ALTER TABLE … REPLICA IDENTITY FULL, and let the connector take a new snapshot"
)

// notices are those that a node has seen under a topic's name since it started. They are kept by the topic's id,
// because the remedy for most is to create the topic again, and the old records may then be converted once more.
type notices struct {
	keySchemas sync.Map // port.TopicID → []byte: the schema in the last key that had one

	mu sync.Mutex
	in map[sighting]struct{}
}

type sighting struct {
	what       notice
	topic      port.TopicID
	needsTopic bool // The record's topic was unknown, and attributeTo has not run since.
}

// unknownTopic is the id for records that were sampled from Kafka, or whose brokers have no topic ids.
var unknownTopic port.TopicID

func (c *conversion) notice(what notice) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.in == nil {
		c.in = make(map[sighting]struct{})
	}
	c.in[sighting{what, c.topicID, c.topicID == unknownTopic}] = struct{}{}
}

// Warnings returns what an operator should know of the topic, which has this name and id now. They
// end when the topic is created again.
func (n *notices) Warnings(topic string, id port.TopicID) (out []port.TopicWarning) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.attributeTo(id)
	for seen := range n.in {
		if seen.topic == id {
			out = append(out, port.TopicWarning{Topic: topic, Message: fmt.Sprintf(string(seen.what), topic)})
		}
	}
	return out
}

// attributeTo assigns what was seen without an id to the current topic, so that it ends with that one. The caller holds mu.
func (n *notices) attributeTo(id port.TopicID) {
	if id != unknownTopic {
		n.keySchemas.Delete(unknownTopic)
	}
	for seen := range n.in {
		if seen.needsTopic {
			delete(n.in, seen)
			n.in[sighting{what: seen.what, topic: id}] = struct{}{}
		}
	}
}
