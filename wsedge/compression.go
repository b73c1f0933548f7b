package wsedge

import (
	"net/http"
	"slices"
	"strings"
)

// Compression selects the clients that get compressed records, among those whose offer of
// permessage-deflate allows it.
type Compression uint8

const (
	CompressNone   Compression = iota
	CompressProven             // of clients that are known to read it, and fast
	CompressAll                // of every client that offers it
)

const (
	extensions      = "Sec-WebSocket-Extensions"
	starscreamOffer = "permessage-deflate; client_max_window_bits; server_max_window_bits=15"
)

// proven reports whether a client is known to read compressed messages that refer to earlier ones.
//
// Apple's WebSocket is not: Safari 15.0 to 15.3 break off, and there are reports about later
// versions. Its offer has no parameter. Only Firefox and OkHttp make the same one, and say who they
// are.
//
// Starscream, a library for iOS, also compresses its pongs, which RFC 7692 forbids. Its offer is rare among others.
func proven(r *http.Request) bool {
	if offer(r) == starscreamOffer {
		return false
	}
	if strings.Contains(offer(r), ";") {
		return true
	}
	agent := r.UserAgent()
	return strings.Contains(agent, "Firefox/") || strings.HasPrefix(agent, "okhttp/")
}

// slow reports whether a client runs in Node.js, which reads some 5,000 compressed messages a
// second and 500,000 plain ones: each compressed one waits for another thread. Node's own WebSocket
// calls itself node, the package ws sends no name.
func slow(r *http.Request) bool {
	agent := r.UserAgent()
	return agent == "" || agent == "node" || agent == "undici"
}

// mayBeTold reports whether a client is known to accept client_no_context_takeover although it has
// not offered that. Netty refuses it. Its programs send any name, but its offer has no space.
func mayBeTold(r *http.Request) bool {
	known := slow(r) || obeys(r) || agentHas(r, "Python/") || agentHas(r, "Dart/") || agentHas(r, "CFNetwork/")
	return known && !strings.Contains(offer(r), "permessage-deflate;client")
}

// obeys reports whether a client that is told so is known to compress each message by itself. Some
// libraries ignore it.
func obeys(r *http.Request) bool { return agentHas(r, "Mozilla/") || agentHas(r, "okhttp/") }

func agentHas(r *http.Request, name string) bool { return strings.Contains(r.UserAgent(), name) }

// An agreement is how the messages of a connection are compressed (RFC 7692, section 7.1).
type agreement struct {
	answer string // for Sec-WebSocket-Extensions; empty: they are not compressed
	// Whether the messages of each side may refer to its earlier ones.
	serverKeeps, clientKeeps bool
}

const (
	clientAlone = "client_no_context_takeover"
	serverAlone = "server_no_context_takeover"
	fullWindow  = "server_max_window_bits=15"
)

// agree accepts the first offer of a client that the node can follow.
func (c Compression) agree(r *http.Request) agreement {
	if c != CompressAll && (c != CompressProven || !proven(r) || slow(r)) {
		return agreement{}
	}
	for one := range strings.SplitSeq(plainOffer.Replace(offer(r)), ",") {
		params := strings.Split(one, ";")
		if params[0] != "permessage-deflate" || slices.ContainsFunc(params[1:], cannotFollow) {
			continue
		}
		a := agreement{answer: params[0], serverKeeps: proven(r) && !slices.Contains(params, serverAlone)}
		told := mayBeTold(r) || slices.Contains(params, clientAlone)
		if told {
			a.answer += "; " + clientAlone
		}
		a.clientKeeps = !told || !obeys(r)
		if !a.serverKeeps {
			a.answer += "; " + serverAlone
		}
		if slices.Contains(params, fullWindow) {
			a.answer += "; " + fullWindow
		}
		return a
	}
	return agreement{}
}

// plainOffer removes what has no meaning in an offer.
var plainOffer = strings.NewReplacer(" ", "", "\t", "", `"`, "")

// cannotFollow reports whether a parameter is unknown, or asks for a smaller window: all clients
// share the compressed records. The client's own window may have any size.
func cannotFollow(param string) bool {
	name, _, _ := strings.Cut(param, "=")
	return param != clientAlone && param != serverAlone && param != fullWindow && name != "client_max_window_bits"
}

func offer(r *http.Request) string { return strings.Join(r.Header.Values(extensions), ",") }
