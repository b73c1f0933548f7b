package login

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/segmentio/kafka-go/sasl"
)

// oauthMechanism is OAUTHBEARER (RFC 7628, KIP-255): the client authenticates with a token from
// another service.
type oauthMechanism struct {
	user       string // for error messages; may be empty
	token      func(context.Context) (string, error)
	extensions map[string]string // KIP-342
	closeFunc  func()            // may be nil
	backoff    backoff
}

// oauthWireName is the mechanism's name in the protocol, also for AWS_MSK_IAM.
const oauthWireName = "OAUTHBEARER"

// These are the characters that RFC 6750 allows in a token, and KIP-342 in extensions. None of them
// can end a field of the message.
var (
	bearerToken    = regexp.MustCompile(`^[A-Za-z0-9._~+/-]+=*$`)
	extensionName  = regexp.MustCompile(`^[A-Za-z]+$`)
	extensionValue = regexp.MustCompile(`^[\x21-\x7e \t\r\n]*$`)
)

var errNotBearer = errors.New("the token contains characters that RFC 6750 does not allow")

// Name implements sasl.Mechanism.
func (m *oauthMechanism) Name() string { return oauthWireName }

// Username returns the user name for an AuthError.
func (m *oauthMechanism) Username() string { return m.user }

// String returns the mechanism's name.
func (m *oauthMechanism) String() string { return oauthWireName }

// GoString returns the name too, so that %#v does not print the secrets.
func (m *oauthMechanism) GoString() string { return oauthWireName }

// Start implements sasl.Mechanism.
func (m *oauthMechanism) Start(ctx context.Context) (sasl.StateMachine, []byte, error) {
	t, err := m.token(ctx)
	if err != nil {
		return nil, nil, err
	}
	if !bearerToken.MatchString(t) {
		return nil, nil, errNotBearer
	}
	var b strings.Builder
	b.WriteString("n,,\x01auth=Bearer " + t + "\x01")
	for _, name := range slices.Sorted(maps.Keys(m.extensions)) {
		b.WriteString(name + "=" + m.extensions[name] + "\x01")
	}
	b.WriteString("\x01")
	return &oauthSession{Attempt: Attempt{credential: m.backoff.of(fingerprintOf(t))}, token: t}, []byte(b.String()), nil
}

// Close stops a mechanism of Security.Build from renewing its tokens, and waits until its refusals are
// stored. It leaves other mechanisms alone.
func Close(mech sasl.Mechanism) {
	switch m := mech.(type) {
	case *oauthMechanism:
		if m.closeFunc != nil {
			m.closeFunc()
		}
	case *kerberosMechanism:
		m.close()
		m.atKDCs.file.flush()
	case passwordMechanism:
		m.backoff.file.flush()
	}
}

// oauthSession is one authentication.
type oauthSession struct {
	Attempt
	token     string
	challenge string // the broker's reason for refusing the token
}

// Next implements sasl.StateMachine. A broker that refuses the token sends the reason as a
// challenge. It ends the authentication only after an answer of a single byte 1 (RFC 7628, section
// 3.2.3).
func (s *oauthSession) Next(_ context.Context, challenge []byte) (bool, []byte, error) {
	switch {
	case len(challenge) == 0 && s.challenge == "":
		return true, nil, nil
	case s.challenge == "":
		s.challenge = string(challenge)
		return false, []byte{1}, nil
	}
	return false, nil, errors.New("the broker refused the token, but continues the authentication")
}

// Explain returns the error with which a broker has ended a login. After a login with a token it
// adds the broker's challenge, and removes the token if the text contains it.
func Explain(session sasl.StateMachine, err error) error {
	if _, ok := session.(*gssapiSession); ok {
		return fmt.Errorf("%w: the broker's log has the reason. Check the clocks, the broker's keytab, and its sasl.kerberos.principal.to.local.rules", err)
	}
	s, ok := session.(*oauthSession)
	if !ok {
		return err
	}
	if s.challenge != "" && !strings.Contains(err.Error(), s.challenge) {
		err = fmt.Errorf("%w: %s", err, clip(s.challenge))
	}
	if strings.Contains(err.Error(), s.token) {
		return errors.New(strings.ReplaceAll(err.Error(), s.token, "[secret]"))
	}
	return err
}

// maxErrorText is how much text of another server an error may contain, in bytes.
const maxErrorText = 300

func clip(s string) string {
	if len(s) > maxErrorText {
		return strings.ToValidUTF8(s[:maxErrorText], "") + "…"
	}
	return s
}
