package console

import (
	"bytes"
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// This file finds real subjects of a topic in the node's memory. It never asks Kafka.

const (
	maxSamples = 3
	// maxSampleKey leaves out long keys, because a shortened one would be no real subject.
	maxSampleKey = 200
	// keysPerRead is more than maxSamples, because keys repeat or are too long. maxKeysRead ends the search.
	keysPerRead = 16
	maxKeysRead = 8 * keysPerRead
)

// indexedKeys returns the first keys of a state, which has them also if the topic has been quiet for long.
func indexedKeys(ctx context.Context, b *bridge.Bridge, topic string, partitions int32) (keys [][]byte, err error) {
	q := bridge.KeyQuery{Topic: topic, Prefix: true, Most: keysPerRead}
	for i := range partitions {
		q.Partitions = append(q.Partitions, i)
	}
	list, err := b.StateKeys(ctx, q)
	if err != nil {
		return nil, err
	}
	for _, k := range list.Keys {
		keys = append(keys, k.Key)
	}
	return keys, nil
}

// cachedKeys returns the keys of some recent records. A null key is nil.
func cachedKeys(logs []*cache.Log) (keys [][]byte) {
	for _, log := range logs {
		for _, item := range log.NewestAll(keysPerRead) {
			key := log.Key(item.Index)
			if item.Index >= log.Bounds().Start { // The key of a record that was just evicted is nil too.
				keys = append(keys, key)
			}
		}
		if len(keys) >= maxKeysRead {
			break
		}
	}
	return keys
}

// sampleSubjects returns distinct subjects of the keys. If the first has segments, a pattern for it leads, because that
// is what an app would subscribe to.
func sampleSubjects(topic string, keys [][]byte) (samples []string) {
	add := func(kind subject.Kind, key []byte) {
		text := subject.Subject{Kind: kind, Topic: topic, Key: key}.String()
		if len(samples) < maxSamples && len(key) <= maxSampleKey && !slices.Contains(samples, text) {
			samples = append(samples, text)
		}
	}
	for _, key := range keys {
		slash := bytes.IndexByte(key, '/')
		if slash > 0 && len(samples) == 0 {
			add(subject.KeyPrefix, key[:slash+1])
		}
		if key == nil {
			add(subject.NullKey, nil)
		} else {
			add(subject.OneKey, key)
		}
	}
	return samples
}
