package config

import (
	"net/netip"

	"github.com/tidewire/tidewire/wsedge/limits"
)

// unlimited is wsedge's value for no limit. In the environment it is 0.
const unlimited = -1

// parseLimits reads the limits. Where 0 is allowed, it means no limit.
func (e *env) parseLimits(c *Config, p *problems) {
	l := &c.Limits
	l.Connections = limits.DefaultConnections()
	if e.MaxConnections.isSet() {
		l.Connections = p.count(e.MaxConnections)
	}
	l.ConnectionsPerAddress = max(1, l.Connections/4)
	if e.MaxConnectionsPerIP.isSet() {
		l.ConnectionsPerAddress = p.limit(e.MaxConnectionsPerIP)
	}
	l.Handshakes = p.count(e.MaxHandshakes)
	l.HandshakeTimeout = p.duration(e.HandshakeTimeout)
	l.IdleTimeout = p.duration(e.IdleTimeout)
	// A resume token of an SSE connection has up to 10 KiB, and comes in a header.
	l.HeaderBytes = p.bytes(e.MaxHeaderBytes)
	l.Frames = p.limit(e.MaxFrames)
	l.Bytes = p.bytes(e.MaxBytes)
	if l.Bytes == 0 {
		l.Bytes = unlimited
	}
	l.FrameTimeout = p.duration(e.FrameTimeout)
	l.BadRequests = p.count(e.MaxBadRequests)
	l.Subscriptions = p.count(e.MaxSubscriptions)
	l.Positions = p.count(e.MaxPositions)
	l.RecordHeaders = p.count(e.MaxRecordHeaders)
	l.RecordHeaderBytes = p.bytes(e.MaxRecordHeaderBytes)
	l.Publishes = p.count(e.MaxPublishes)
	l.SessionPublishes = p.limit(e.MaxSessionPublishes)
	l.UserPublishes = p.limit(e.MaxUserPublishes)
	l.UserConnections = p.limit(e.MaxUserConnections)
	l.UserSubscriptions = p.limit(e.MaxUserSubscriptions)
	l.UserBytes = p.bytes(e.MaxUserBytes)
	l.Replays = p.count(e.MaxReplays)
	l.SessionReplays = p.count(e.MaxSessionReplays)
	l.Since = p.duration(e.MaxSince)
	l.WaitingReplays = p.count(e.MaxWaitingReplays)
	l.ReplayBytes = limits.DefaultReplayBytes()
	if e.MaxReplayBytes.isSet() {
		if l.ReplayBytes = p.bytes(e.MaxReplayBytes); l.ReplayBytes == 0 {
			l.ReplayBytes = unlimited
		}
	}
	least := minPending(c.MaxFrameBytes)
	l.PendingBytes = defaultPending(percentOfMemory(100), least)
	if e.MaxPendingBytes.isSet() {
		n, ok := parseBytes(e.MaxPendingBytes.value)
		if !ok || n < least {
			p.refuse(e.MaxPendingBytes, "want a number of bytes, at least %d: 16 MiB and four of the largest frames", least)
		}
		l.PendingBytes = n
	}
	for _, s := range e.TrustedProxies.list() {
		prefix, err := netip.ParsePrefix(s)
		if a, aerr := netip.ParseAddr(s); aerr == nil && a.Zone() == "" {
			prefix, err = netip.PrefixFrom(a, a.BitLen()), nil
		}
		if err != nil || prefix != prefix.Masked() {
			p.add(e.TrustedProxies.name, s, "want addresses and networks, such as 10.0.0.7 or 10.0.0.0/8")
			continue
		}
		l.TrustedProxies = append(l.TrustedProxies, prefix)
	}
	var ok bool
	if l.ProxyProtocol, ok = onOff(e.ProxyProtocol.value); !ok {
		p.refuse(e.ProxyProtocol, "want true or false")
	} else if l.ProxyProtocol && !e.TrustedProxies.isSet() {
		p.refuse(e.ProxyProtocol, "name the proxies in TIDEWIRE_TRUSTED_PROXIES too")
	}
}

// minPending returns the minimum of Limits.PendingBytes. An incomplete message already counts, so
// with less memory a message could wait for itself.
func minPending(maxFrameBytes int) int64 { return int64(max(16<<20, 4*maxFrameBytes)) }

// defaultPending returns its share of the memory, but at least least.
func defaultPending(memory, least int64) int64 { return max(memory*pendingPercent/100, least) }

// limit reads a limit for which 0 means no limit.
func (p *problems) limit(s setting) int {
	n := p.count(s)
	if n == 0 {
		return unlimited
	}
	return n
}
