package tidewire

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
)

var errOtherUser = errors.New("connecting again, because the token names another user")

func errUserChanged() *Error {
	return &Error{Code: CodeOtherUser, Message: "the token names another user now: use a client for each user"}
}

func errLoggedOut() *Error {
	return &Error{Code: CodeUnauthenticated, Message: "the user is not logged in any more"}
}

// An identity says whom a token names. An empty field is unknown.
type identity struct {
	user string // as a node says
	sub  string // as the token says, which is also known without a connection
}

// identityOf reads a token if it is a JWT. It is not verified, because it only ever holds a publish back.
func identityOf(token string) identity {
	parts := strings.SplitN(token, ".", 4)
	if len(parts) != 3 {
		return identity{}
	}
	var claims map[string]any
	payload, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return identity{}
	}
	sub, _ := claims["sub"].(string)
	return identity{sub: sub}
}

// matches is false only if the two are known to differ.
func (i identity) matches(other identity) bool {
	if i.user != "" && other.user != "" {
		return i.user == other.user
	}
	return i.sub == "" || other.sub == "" || i.sub == other.sub
}

func (i identity) with(newer identity) identity {
	return identity{user: cmp.Or(newer.user, i.user), sub: cmp.Or(newer.sub, i.sub)}
}

// A login is a token, and what is known of it. The zero value is no token.
type login struct {
	identity
	token    string
	nameless bool // a node has said that the token names nobody
}

// loginOf takes the user that a node has named for the token, or nil.
func loginOf(token string, user *string) login {
	l := login{identity: identityOf(token), token: token}
	if user != nil {
		l.user, l.nameless = *user, *user == ""
	}
	return l
}

// speaksFor reports whether a publish of author may be sent with this token.
func (l login) speaksFor(author identity) bool {
	if l.token == "" || l.nameless {
		// A cluster may take names from another claim than sub, and then this author never had one.
		return author == identity{} || author == l.identity
	}
	return l.matches(author)
}

// learn notes who is logged in. Waiting publishes that may be this user's are so from now on. mu is held.
func (c *Client) learn(l login) {
	c.reviewHolds(l)
	if !l.speaksFor(c.user) {
		c.user = identity{}
		why := errUserChanged()
		if l.token == "" {
			why = errLoggedOut()
		}
		c.endRequests(why)
	}
	c.user = c.user.with(l.identity)
	for _, p := range c.pubs {
		if l.speaksFor(p.author) {
			p.author = p.author.with(l.identity)
		}
	}
}
