package centrifuge

import (
	"encoding/binary"
	"slices"
	"unique"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Offsets knows the Kafka offsets of records. ok is false if the epoch of a position is no longer
// remembered.
type Offsets interface {
	OffsetOf(tp bridge.TopicPartition, at bridge.Position) (o bridge.Offset, ok bool)
}

// A subscription tracks a client's position in a channel. Between subscribes, the client can
// advance its position in only one partition, the moving one (see position.go). So after each
// subscribe it gets records of that partition only. When another partition has a record for it, or
// records are missing, the subscription ends, and the client subscribes again from there.
//
// A pattern over several partitions gets all records as they come. Its position is exact until the
// first record is sent. After that, the position only shows that something was sent.
//
// With state, all partitions move: a client that has the state at a vector can resume from that
// vector even if it has received later records, and then gets some changes again. It has no such
// vector until its first state is complete, so it subscribes again at that point.
type subscription struct {
	p          *Protocol
	channel    string
	converter  publications
	moves      int32  // the partition that moves, plus one; 0: all do
	reconnects bool   // the client can resubscribe only on another connection
	state      bool   // the client holds the newest record of each key
	begins     bool   // at its start, the client had no position in at least one partition
	fresh      bool   // the subscription was not resumed from a position
	filter     string // the filterMark at the end of its epochs
	since      uint64 // see protocol.Op.Since

	sent          bool            // a record may have been sent
	marks         protocol.Vector // everything up to here was sent or begun
	nextPartition int32           // the partition whose record or gap has ended it, plus one
	gap           string          // why records before marks are missing
}

// maxEnded is how many positions of ended subscriptions are kept. If there are more, all are
// dropped, and the position that the client sends must be enough.
const maxEnded = 1 << 12

// Resume adds the exact position of a subscription that has ended because of a record in another
// partition. The client has everything that was sent for it, because it is on the same connection
// and has not unsubscribed since. After an unsub the SDK may drop records that still arrive, so
// only the client knows its position.
func (p *Protocol) Resume(op *protocol.Op) {
	sub := p.ended[op.Text]
	if sub == nil {
		return
	}
	if delete(p.ended, op.Text); op.Resumed {
		op.Resume, op.NextOffset, op.NextPartition = slices.Clone(sub.marks), 0, sub.nextPartition
		op.Since = sub.since
		if op.Gap == "" {
			op.Gap = sub.gap
		}
	}
}

// Begin makes the first partition of at the one that moves.
func (p *Protocol) Begin(op *protocol.Op, at []protocol.PartitionPosition) (protocol.SubscriptionWrapper, *protocol.Error) {
	sub := &subscription{p: p, channel: op.Text, reconnects: op.Reconnects, filter: filterMark(op.Filter), since: op.Since, marks: slices.Clone(at)}
	sub.converter = publications{unique.Make(form{p.Encoding, op.Text, p.offsets})}
	if op.State {
		sub.state, sub.begins = true, slices.ContainsFunc(at, protocol.PartitionPosition.Nothing)
	} else if op.Subject.Kind == protocol.KeySubject || len(at) == 1 {
		sub.moves = at[0].Partition + 1
	}
	p.latest = sub
	return sub, nil
}

// Turn has nothing to reset.
func (p *Protocol) Turn() {}

// Message adds the ping that SDKs expect to each WebSocket ping, which browsers answer by
// themselves. It also translates close codes.
func (p *Protocol) Message(scratch *[]byte, frame []byte) []byte {
	from := len(*scratch)
	switch {
	case frame[0] == wsframe.Ping && len(wsframe.Payload(frame)) == 0: // Pings with a payload are for flow control.
		*scratch = p.AppendPing(append(*scratch, frame...))
	case frame[0] == wsframe.Close && p.bye != "":
		code, reason := p.closing(int(binary.BigEndian.Uint16(wsframe.Payload(frame))))
		*scratch = wsframe.AppendClose(*scratch, code, reason)
	default:
		return frame
	}
	return (*scratch)[from:len(*scratch):len(*scratch)]
}

func (sub *subscription) Converter() protocol.Converter { return sub.converter }

// Record sends the publication unchanged: it is the same for all subscribers of the channel.
func (sub *subscription) Record(_ *[]byte, at protocol.PartitionPosition, frame []byte) protocol.Wrapped {
	switch {
	case sub.moves != 0 && at.Partition != sub.moves-1:
		return sub.end(at.Partition, "")
	case len(frame) == 0:
		return sub.end(at.Partition, bridge.ReasonUnknownEpoch)
	}
	sub.sent = true
	return protocol.Wrapped{Body: frame}
}

// Gap ends the subscription after the gap. A client learns of missing records only when it
// subscribes.
func (sub *subscription) Gap(_ *[]byte, at protocol.PartitionPosition, _ []byte) protocol.Wrapped {
	if sub.state { // what cannot be read is not part of a state
		return protocol.Wrapped{}
	}
	sub.Reached(at)
	return sub.end(at.Partition, bridge.ReasonEvicted)
}

// Live ends a subscription whose client has got its first state, which may have no records. The
// answer to its next subscribe has a vector from which it can continue, and tells the app that the
// state is complete.
func (sub *subscription) Live() protocol.Wrapped {
	if sub.state && sub.fresh || sub.begins && sub.sent {
		return sub.Renew()
	}
	return protocol.Wrapped{}
}

// Renew ends the subscription so that the client gets a new position, if it can subscribe again on
// this connection.
func (sub *subscription) Renew() protocol.Wrapped {
	if sub.reconnects {
		return protocol.Wrapped{}
	}
	return sub.end(-1, "")
}

// end ends the subscription because of a record or a gap in a partition.
func (sub *subscription) end(partition int32, missed string) protocol.Wrapped {
	if sub.reconnects && missed == "" {
		return protocol.Wrapped{End: byeMoved, Reconnect: true}
	}
	p := sub.p
	sub.nextPartition, sub.gap = partition+1, missed
	if p.ended == nil || p.kept > maxEnded {
		p.ended, p.kept = make(map[string]*subscription), 0
	}
	p.ended[sub.channel] = sub
	p.kept += len(sub.marks)
	return protocol.Wrapped{End: byeMoved}
}

// Recall ends the subscription if its client cannot express its position to another node. After it
// has subscribed again, it can.
func (sub *subscription) Recall() protocol.Wrapped {
	if sub.moves != 0 || sub.reconnects || !sub.sent {
		return protocol.Wrapped{}
	}
	return sub.end(-1, "")
}

// Reached updates the position.
func (sub *subscription) Reached(at protocol.PartitionPosition) {
	i := int(at.Partition)
	if i >= len(sub.marks) || sub.marks[i].Partition != at.Partition {
		i = slices.IndexFunc(sub.marks, func(m protocol.PartitionPosition) bool { return m.Partition == at.Partition })
	}
	switch {
	case i < 0:
		sub.marks = append(sub.marks, at)
	case at.After(sub.marks[i].Position):
		sub.marks[i] = at
	}
}

// publications converts records for the subscribers of a channel.
type publications struct{ unique.Handle[form] }

type form struct {
	Encoding
	channel string
	offsets Offsets
}

// Fits returns false: every frame must be converted.
func (publications) Fits([]byte) bool { return false }

// Convert makes a publication. It returns an empty frame if the record's offset is unknown, because
// the client would lose its position.
func (p publications) Convert(tp bridge.TopicPartition, pos bridge.Position, frame []byte) []byte {
	f := p.Value()
	o, ok := f.offsets.OffsetOf(tp, pos)
	switch {
	case pos.Epoch == 0: // it is older than the cluster
		o = bridge.Offset(pos.Seqno) - 1
	case !ok:
		return []byte{}
	}
	return f.AppendPublication(nil, f.channel, frame, o)
}

var (
	_ protocol.Wrapper   = (*Protocol)(nil)
	_ protocol.Converter = publications{}

	_ protocol.LiveObserver  = (*subscription)(nil)
	_ protocol.RenewObserver = (*subscription)(nil)
	_ protocol.DrainObserver = (*subscription)(nil)
)
