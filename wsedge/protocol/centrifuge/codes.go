package centrifuge

import (
	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/wsedge/protocol"
)

// codes are Centrifugo's codes for permanent errors. After one of them an SDK gives up, except
// after CodeUnrecoverable, see tries.go.
var codes = map[string]uint32{
	protocol.CodeBadRequest:      107,
	protocol.CodeUncertain:       107,
	protocol.CodeBadSubject:      102,
	protocol.CodeForbidden:       103,
	protocol.CodeUnauthenticated: 101,
	protocol.CodeLimit:           106,
	protocol.CodeTooLarge:        106,
	protocol.CodeNotOffered:      108,
	protocol.CodeNoState:         108,
	protocol.CodeUnrecoverable:   112,
}

const (
	codeTryLater     = 100 // the command may succeed later
	codeTokenExpired = 109 // the token has expired: the SDK gets a new one
	codeTooMany      = 111 // the client has sent too much: the command may succeed later
)

// refusal returns the answer to a refused command, or nil if the client gets none.
func (p *Protocol) refusal(e *protocol.Error) *cf.Reply {
	if e.ID == 0 {
		return nil // no command waits for an answer
	}
	r, kind := answer(e.ID), commandKind(e.ID)
	if e.Code == protocol.CodeNotSubscribed && kind == unsubscribe {
		r.Unsubscribe = &cf.UnsubscribeResult{} // the client has what it wants
		return r
	}
	r.Error = &cf.Error{Code: codes[e.Code], Message: e.Message}
	switch {
	case e.Code == protocol.CodeRateLimited:
		r.Error.Code, r.Error.Temporary = codeTooMany, true
	case e.Retry > 0, kind == refresh, r.Error.Code == 0:
		// After a permanent error the SDK would close the connection, although its old token is
		// still valid.
		r.Error.Code, r.Error.Temporary = codeTryLater, true
	case e.Expired:
		r.Error.Code = codeTokenExpired
	case e.Code == protocol.CodeUnrecoverable && kind == subscribe && p.tries.tooMany(e.Subject):
		r.Error.Code, r.Error.Message = codes[protocol.CodeBadRequest], "getState has returned several positions after which records are missing: get the position first, then load the state"
	}
	p.refused = p.refused || kind == connect && r.Error.Code == codes[protocol.CodeUnauthenticated]
	return r
}

const byeMoved = "moved"

// closing returns the code and reason with which to close a connection, for a code of Tidewire's
// own protocol and the reason of its bye. An SDK reconnects after codes up to 3499, and not after
// 3500 and more. The reason is one plain word, because an SDK tries to parse it as JSON.
func (p *Protocol) closing(code int) (int, string) {
	switch bye := p.bye; {
	case bye == byeMoved:
		return 3010, bye
	case code == 1001:
		return 3001, bye
	case code == 1007:
		return 3501, "unreadable"
	case code == 4008:
		return 3008, bye
	case code == 4009:
		return 3013, bye
	case code == 4001 && bye == "unauthenticated" && p.refused:
		return 3500, bye
	case code == 4001:
		// The SDK reconnects after this code. That includes a client that sent no token in time:
		// some SDKs connect first, then ask the app for a token.
		return 3005, bye
	default:
		return code, bye
	}
}
