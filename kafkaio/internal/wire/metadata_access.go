package wire

import (
	"context"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"

	"github.com/tidewire/tidewire/bridge"
)

// This file finds out what Kafka's ACLs hide. A list of all topics omits those that our user may not
// describe. A request by name gets TOPIC_AUTHORIZATION_FAILED, whether or not the topic exists. Only a
// request by id tells the two apart, because brokers look the id up before they authorize. They log a
// refusal for each of the last two.

// TopicHidden is the error code for a topic that our user may not describe.
const TopicHidden = int16(kafka.TopicAuthorizationFailed)

// metadataByID is the first version in which brokers look topics up by id (Kafka 3.1).
const metadataByID = 12

// MayExist returns those of the topics that Kafka does not report as deleted. topics has their ids by
// name. If an id is zero, or the broker is too old, a deleted topic may exist as long as our user may not
// describe its name.
func (w *Conn) MayExist(ctx context.Context, topics map[string]bridge.TopicID) (map[string]bool, error) {
	var names []string
	byID := map[bridge.TopicID]string{}
	for name, id := range topics {
		if id.IsZero() || w.versions[protocol.Metadata] < metadataByID {
			names = append(names, name)
		} else {
			byID[id] = name
		}
	}
	exist := map[string]bool{}
	if len(names) > 0 {
		m, err := w.Metadata(ctx, names)
		if err != nil {
			return nil, err
		}
		for _, t := range m.Topics {
			exist[t.Name] = t.Code != TopicMissing
		}
	}
	if len(byID) > 0 {
		m, err := w.metadataOfIDs(ctx, byID)
		if err != nil {
			return nil, err
		}
		for _, t := range m.Topics {
			if name, asked := byID[t.ID]; asked {
				exist[name] = t.Code != TopicMissing && t.Code != int16(kafka.UnknownTopicID)
			}
		}
	}
	return exist, nil
}

func (w *Conn) metadataOfIDs(ctx context.Context, ids map[bridge.TopicID]string) (ClusterMeta, error) {
	body, err := w.do(ctx, protocol.Metadata, metadataByID, true, 0, func(e *writer) {
		e.compactLen(len(ids))
		for id := range ids {
			e.b = append(e.b, id[:]...)
			e.b = append(e.b, 0) // The name is null.
			e.tags()
		}
		e.bool(false) // allow_auto_topic_creation
		e.bool(false) // include_topic_authorized_operations
		e.tags()
	})
	if err != nil {
		return ClusterMeta{}, err
	}
	return decodeMetadata(body, metadataByID)
}

// Restricted asks for which of the topics ACLs limit our user: it may not alter or not delete them.
// Without an authorizer that is true of none. Brokers log no refusal for this question.
func (w *Conn) Restricted(ctx context.Context, names []string) (map[string]bool, error) {
	const owner = 1<<kafka.ACLOperationTypeAlter | 1<<kafka.ACLOperationTypeDelete
	m, err := w.metadata(ctx, names, true)
	restricted := make(map[string]bool)
	for _, t := range m.Topics {
		restricted[t.Name] = t.operations != 0 && t.operations&owner != owner && t.operations&(1<<kafka.ACLOperationTypeAll) == 0
	}
	return restricted, err
}
