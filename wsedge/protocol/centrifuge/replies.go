package centrifuge

import (
	"math"
	"strconv"
	"time"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Append appends a message as whole frames. Some messages have no equivalent and add nothing.
func (p *Protocol) Append(dst []byte, message protocol.Message) []byte {
	var r *cf.Reply
	switch m := message.(type) {
	case protocol.Welcome:
		p.client, p.ping = m.Session, uint32(max(1, m.Heartbeat/1000))
		return dst
	case protocol.Bye: // the close frame has the reason
		p.bye = m.Reason
		return dst
	case protocol.Authed:
		r = p.authed(&m)
	case protocol.Subbed:
		p.tries.reset(m.Subject)
		r = answer(m.ID)
		r.Subscribe = &cf.SubscribeResult{Recoverable: true, Positioned: true, Epoch: string(appendEpoch(nil, p.latest.movingFirst(m.At))) + p.latest.filter}
		r.Subscribe.WasRecovering = m.Resumed || commandKind(m.ID) == subscribeForeign
		r.Subscribe.Recovered = m.Resumed && m.Gap == ""
		r.Subscribe.Data = warningsData(m.Warnings)
		p.latest.fresh = !r.Subscribe.Recovered
	case protocol.Unsubbed:
		r = unsubbed(&m)
	case protocol.Acked:
		if r = answer(m.ID); commandKind(m.ID) == rpc {
			m.ID = 0
			r.Rpc = &cf.RPCResult{Data: wsframe.Payload(native.Append(nil, m))}
		} else {
			r.Publish = &cf.PublishResult{}
		}
	case protocol.Partitions:
		r = answer(m.ID)
		r.Rpc = &cf.RPCResult{Data: appendCount(nil, m.Count)}
	case protocol.Pong:
		r = answer(m.ID)
		r.SubRefresh = &cf.SubRefreshResult{}
	case *protocol.Error:
		if r = p.refusal(m); r == nil {
			return dst
		}
	default: // live, expiring and heartbeats: the SDKs have their own timers
		return dst
	}
	return p.appendReply(dst, r)
}

func answer(id uint64) *cf.Reply    { return &cf.Reply{Id: uint32(id)} }
func commandKind(id uint64) command { return command(id & commandOf) }

// appendCount appends the answer to the rpc partitions.
func appendCount(dst []byte, n int32) []byte {
	return append(strconv.AppendInt(append(dst, `{"partitions":`...), int64(n), 10), '}')
}

// authed returns the answer to a token. It names the time when a new token is due as the end of the
// old one, because the SDKs send the new one exactly then.
func (p *Protocol) authed(m *protocol.Authed) *cf.Reply {
	expires, ttl := m.RenewAt != 0, uint32(0)
	if expires {
		ttl = uint32(min(max(1, (m.RenewAt-time.Now().UnixMilli())/1000), math.MaxInt32))
	}
	r := answer(m.ID)
	if commandKind(m.ID) == refresh {
		r.Refresh = &cf.RefreshResult{Client: p.client, Version: version, Expires: expires, Ttl: ttl}
	} else {
		r.Connect = &cf.ConnectResult{Client: p.client, Version: version, Expires: expires, Ttl: ttl, Ping: p.ping}
	}
	return r
}

// version is the server's version for clients. They only show it.
const version = "tidewire"

const (
	codeEnded = 2000 // the subscription has ended for good
	codeAgain = 2500 // the client subscribes again from its position
)

func unsubbed(m *protocol.Unsubbed) *cf.Reply {
	if m.ID != 0 {
		r := answer(m.ID)
		r.Unsubscribe = &cf.UnsubscribeResult{}
		return r
	}
	code := uint32(codeEnded)
	if m.Again {
		code = codeAgain
	}
	return &cf.Reply{Push: &cf.Push{Channel: m.Subject, Unsubscribe: &cf.Unsubscribe{Code: code, Reason: m.Reason}}}
}
