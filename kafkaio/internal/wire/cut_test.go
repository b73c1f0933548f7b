package wire

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
)

// TestMetadataCut cuts an answer at every byte: an error each time, never a panic.
func TestMetadataCut(t *testing.T) {
	for _, version := range []int16{7, 8, 9, 10, 12} {
		res := kmsg.NewPtrMetadataResponse()
		res.Version = version
		b := kmsg.NewMetadataResponseBroker()
		b.NodeID, b.Host, b.Port = 4, "host", 9092
		res.Brokers = append(res.Brokers, b)
		for _, name := range []string{"one", "two"} {
			topic := kmsg.NewMetadataResponseTopic()
			topic.Topic, topic.TopicID = &name, [16]byte{1, 2}
			p := kmsg.NewMetadataResponseTopicPartition()
			p.Partition, p.Leader, p.LeaderEpoch, p.Replicas = 1, 4, 9, []int32{4, 5}
			topic.Partitions = append(topic.Partitions, p)
			res.Topics = append(res.Topics, topic)
		}
		whole := res.AppendTo(nil)
		m, err := decodeMetadata(whole, version)
		must(t, err)
		want := PartitionAnswer{Index: 1, Leader: 4, Epoch: 9, MayBeOutdated: version < 9}
		if m.Brokers[4] != "host:9092" || len(m.Topics) != 2 || m.Topics[1].Name != "two" || m.Topics[0].Partitions[0] != want {
			t.Errorf("v%d: %+v", version, m)
		}
		for n := range len(whole) {
			if _, err := decodeMetadata(whole[:n:n], version); !errors.Is(err, errBadAnswer) {
				t.Fatalf("v%d cut at %d of %d: %v", version, n, len(whole), err)
			}
		}
	}
}

// TestFetchCut does the same for a fetch's answer, and compares a whole one.
func TestFetchCut(t *testing.T) {
	for version := int16(fetchMin); version <= fetchByID; version++ {
		id := bridge.TopicID{3, 1}
		asks := []PartitionRequest{{TP: bridge.TopicPartition{Topic: "t"}, Topic: id}}
		res := kmsg.NewPtrFetchResponse()
		res.Version = version
		topic := kmsg.NewFetchResponseTopic()
		topic.Topic, topic.TopicID = "t", id
		for i := range int32(2) {
			p := kmsg.NewFetchResponseTopicPartition()
			p.Partition, p.LastStableOffset, p.LogStartOffset, p.RecordBatches = i, 7, 3, []byte("records")
			a := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
			a.ProducerID, a.FirstOffset = 5, 6
			p.AbortedTransactions = append(p.AbortedTransactions, a)
			p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = 4, 8
			if i == 1 {
				p.DivergingEpoch.Epoch, p.DivergingEpoch.EndOffset = 2, 40
			}
			topic.Partitions = append(topic.Partitions, p)
		}
		res.Topics = append(res.Topics, topic)
		whole := res.AppendTo(nil)
		got, err := decodeFetch(nil, whole, version, asks, false)
		must(t, err)
		if len(got) != 2 || got[1].TP != (bridge.TopicPartition{Topic: "t", Partition: 1}) || got[1].Stable != 7 || got[1].LogStart != 3 ||
			string(got[1].Raw) != "records" || !slices.Equal(got[1].Aborted, []AbortedTxn{{Producer: 5, First: 6}}) {
			t.Errorf("v%d: %+v", version, got)
		}
		if tells := version >= fetchFlexible; got[0].Diverged || got[1].Diverged != tells || tells && (got[1].Leader != 2 || got[1].LeaderEnd != 40) {
			t.Errorf("v%d: %+v", version, got)
		}
		// The feed does this for every answer. It allocates only for what is rare: here two lists of
		// aborted transactions and three tagged fields.
		if n := testing.AllocsPerRun(10, func() { _, _ = decodeFetch(got[:0], whole, version, asks, false) }); version == fetchByID && n > 5 {
			t.Errorf("v%d: %v allocations", version, n)
		}
		for n := range len(whole) {
			if _, err := decodeFetch(nil, whole[:n:n], version, asks, false); !errors.Is(err, errBadAnswer) {
				t.Fatalf("v%d cut at %d of %d: %v", version, n, len(whole), err)
			}
		}
		// Another implementation can read the request.
		var e writer
		encodeFetch(&e, version, readCommitted, 250*time.Millisecond, 99, []PartitionRequest{
			{TP: bridge.TopicPartition{Topic: "a", Partition: 1}, Topic: id, Epoch: 5, Offset: 10, Last: 4, MaxBytes: 100},
			{TP: bridge.TopicPartition{Topic: "a", Partition: 2}, Topic: id, Epoch: -1, Offset: 20, Last: -1, MaxBytes: 100},
			{TP: bridge.TopicPartition{Topic: "b"}, Topic: bridge.TopicID{9}, Epoch: 6, Offset: 30, Last: 6, MaxBytes: 100},
		})
		req := kmsg.NewPtrFetchRequest()
		req.Version = version
		must(t, req.ReadFrom(e.b))
		if req.IsolationLevel != 1 || req.MaxWaitMillis != 250 || req.MinBytes != 1 || len(req.Topics) != 2 || len(req.Topics[0].Partitions) != 2 ||
			req.Topics[0].Partitions[1].FetchOffset != 20 || version >= fetchEpochs && req.Topics[1].Partitions[0].CurrentLeaderEpoch != 6 || req.SessionEpoch != -1 {
			t.Errorf("v%d: %+v", version, req)
		}
		if version >= fetchFlexible && (req.Topics[0].Partitions[0].LastFetchedEpoch != 4 || req.Topics[0].Partitions[1].LastFetchedEpoch != -1) {
			t.Errorf("v%d: %+v", version, req)
		}
		if version >= fetchByID && req.Topics[0].TopicID != id || version < fetchByID && req.Topics[1].Topic != "b" {
			t.Errorf("v%d: %+v", version, req)
		}
	}
	// A topic without an id is asked for by its name.
	if v := fetchVersion([]PartitionRequest{{Topic: bridge.TopicID{1}}, {}}); v != fetchFlexible {
		t.Error(v)
	}
}

// TestEpochEndCut does the same for the end of a leader epoch.
func TestEpochEndCut(t *testing.T) {
	res := kmsg.NewPtrOffsetForLeaderEpochResponse()
	res.Version = epochEndVersion
	topic := kmsg.NewOffsetForLeaderEpochResponseTopic()
	topic.Topic = "t"
	p := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
	p.Partition, p.LeaderEpoch, p.EndOffset = 3, 5, 77
	topic.Partitions = append(topic.Partitions, p)
	res.Topics = append(res.Topics, topic)
	whole := res.AppendTo(nil)
	tp := bridge.TopicPartition{Topic: "t", Partition: 3}
	if got, err := decodeEpochEnds(whole); err != nil || got[tp] != (LogAnswer{Leader: 5, Offset: 77}) {
		t.Error(got, err)
	}
	for n := range len(whole) {
		if _, err := decodeEpochEnds(whole[:n:n]); !errors.Is(err, errBadAnswer) {
			t.Fatalf("cut at %d of %d: %v", n, len(whole), err)
		}
	}
}
