package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/apiversions"
	"github.com/segmentio/kafka-go/protocol/saslauthenticate"
	"github.com/segmentio/kafka-go/protocol/saslhandshake"
	"github.com/segmentio/kafka-go/sasl"

	"github.com/tidewire/tidewire/kafkaio/internal/login"

	// These packages register their request types with kafka-go when they are linked. negotiate
	// needs the versions of those types.
	_ "github.com/segmentio/kafka-go/protocol/findcoordinator"
	_ "github.com/segmentio/kafka-go/protocol/initproducerid"
	_ "github.com/segmentio/kafka-go/protocol/offsetcommit"
	_ "github.com/segmentio/kafka-go/protocol/offsetfetch"
	_ "github.com/segmentio/kafka-go/protocol/produce"
)

// The requests that a node needs. A broker that lacks one is refused when it is dialled, with
// an error that names the request. Otherwise it would cause errors later that are hard to explain.
var (
	neededKeys = []protocol.ApiKey{
		protocol.Produce, protocol.Fetch, protocol.ListOffsets, protocol.Metadata, protocol.OffsetCommit,
		protocol.OffsetFetch, protocol.FindCoordinator, protocol.InitProducerId,
	}
	neededSASLKeys = []protocol.ApiKey{protocol.SaslHandshake, protocol.SaslAuthenticate}
)

// AuthError: a broker refused our credentials. It never contains the password.
type AuthError struct {
	Mechanism string
	User      string // empty if the mechanism does not have one
	Err       error
}

func (e *AuthError) Error() string {
	if e.User == "" {
		return fmt.Sprintf("Kafka refused the authentication with %s: %v", e.Mechanism, e.Err)
	}
	return fmt.Sprintf("Kafka refused the authentication of user %q with %s: %v", e.User, e.Mechanism, e.Err)
}

func (e *AuthError) Unwrap() error { return e.Err }

// IsRefused reports whether a broker refused our credentials, either on a new connection or when we
// renewed the session of an open one. The connection cannot be used any more.
func IsRefused(err error) bool {
	var auth *AuthError
	return errors.As(err, &auth)
}

// negotiate asks the broker for its versions. It returns the newest version of each request that
// both sides support.
func negotiate(ctx context.Context, conn *protocol.Conn, withSASL, secure bool) (map[protocol.ApiKey]int16, error) {
	m, err := RoundTrip(ctx, conn, &apiversions.Request{})
	if err != nil {
		return nil, adviseFirst(err, secure)
	}
	res, ok := m.(*apiversions.Response)
	if !ok {
		return nil, fmt.Errorf("ask for API versions: unexpected answer %T", m)
	}
	if res.ErrorCode != 0 {
		return nil, fmt.Errorf("ask for API versions: %w", kafka.Error(res.ErrorCode))
	}
	versions := make(map[protocol.ApiKey]int16, len(res.ApiKeys))
	broker := make(map[protocol.ApiKey]apiversions.ApiKeyResponse, len(res.ApiKeys))
	for _, k := range res.ApiKeys {
		key := protocol.ApiKey(k.ApiKey)
		broker[key] = k
		ours := versionsOf(key)
		if v := min(k.MaxVersion, ours.max); v >= k.MinVersion && v >= ours.min {
			versions[key] = v
		} else {
			versions[key] = -1 // the encoder refuses this version
		}
	}
	needed := neededKeys
	if withSASL {
		needed = append(append([]protocol.ApiKey(nil), needed...), neededSASLKeys...)
	}
	for _, key := range needed {
		if v, ok := versions[key]; ok && v >= 0 {
			continue
		}
		ours := versionsOf(key)
		e := &VersionError{Key: key, OursMin: ours.min, OursMax: ours.max, BrokerMin: -1, BrokerMax: -1, EventHubs: isEventHubs(versions)}
		if k, ok := broker[key]; ok {
			e.BrokerMin, e.BrokerMax = k.MinVersion, k.MaxVersion
		}
		return nil, e
	}
	return versions, nil
}

// startSASL prepares the credentials. It sends nothing to the broker at addr. If it succeeds, the
// caller must call endSASL.
func startSASL(ctx context.Context, addr string, mech sasl.Mechanism) (session sasl.StateMachine, first []byte, err error) {
	meta := &sasl.Metadata{}
	if host, port, err := net.SplitHostPort(addr); err == nil {
		meta.Host = host
		meta.Port, _ = strconv.Atoi(port)
	}
	session, first, err = mech.Start(sasl.WithMetadata(ctx, meta))
	if err != nil { // we have no credentials to send, so the broker has not refused any
		return nil, nil, fmt.Errorf("authenticate to Kafka with %s: %w", mech.Name(), err)
	}
	err = login.AttemptOf(session).Begin(ctx, addr)
	if errors.Is(err, login.ErrPaused) {
		err = newAuthError(mech, err)
	}
	return session, first, err
}

// endSASL records the result of authenticate, so that refused credentials are not sent again at once.
func endSASL(addr string, session sasl.StateMachine, err error) {
	var auth *AuthError
	refused := errors.As(err, &auth) && !errors.Is(err, kafka.UnsupportedSASLMechanism) && !errors.Is(err, kafka.IllegalSASLState)
	if refused {
		err = auth.Err
	}
	login.AttemptOf(session).End(addr, err, refused)
}

func newAuthError(mech sasl.Mechanism, err error) error {
	e := &AuthError{Mechanism: mech.Name(), Err: err}
	u, ok := mech.(login.UserMechanism)
	if ok {
		e.User = u.Username()
	}
	return e
}

// maxSession is the longest session lifetime that is accepted from a broker. Longer ones are cut.
const maxSession = 365 * 24 * time.Hour

// authenticate runs the SASL exchange (KIP-43, with the errors of KIP-152), starting with what
// startSASL returned. It returns how long the session lasts (KIP-368); 0 means without limit.
func authenticate(ctx context.Context, conn *protocol.Conn, mech sasl.Mechanism, session sasl.StateMachine, token []byte) (time.Duration, error) {
	refused := func(err error) error { return newAuthError(mech, err) }
	m, err := RoundTrip(ctx, conn, &saslhandshake.Request{Mechanism: mech.Name()})
	if err != nil {
		return 0, fmt.Errorf("SASL handshake: %w", err)
	}
	hs, ok := m.(*saslhandshake.Response)
	if !ok {
		return 0, fmt.Errorf("SASL handshake: unexpected answer %T", m)
	}
	if hs.ErrorCode != 0 {
		err := error(kafka.Error(hs.ErrorCode))
		if errors.Is(err, kafka.UnsupportedSASLMechanism) {
			err = fmt.Errorf("%w: %s", err, noMechanism(hs.Mechanisms))
		}
		return 0, refused(err)
	}
	var lifetime int64
	for done := false; !done; {
		m, err := RoundTrip(ctx, conn, &saslauthenticate.Request{AuthBytes: token})
		if err != nil {
			if isEOF(err) && ctx.Err() == nil {
				// Some brokers refuse credentials by closing the connection.
				return 0, refused(fmt.Errorf("the broker closed the connection (%w)", err))
			}
			return 0, fmt.Errorf("SASL authentication: %w", err)
		}
		res, ok := m.(*saslauthenticate.Response)
		if !ok {
			return 0, fmt.Errorf("SASL authentication: unexpected answer %T", m)
		}
		if res.ErrorCode != 0 && isBusy(res.ErrorMessage) {
			return 0, fmt.Errorf("%w: %s", errBusy, res.ErrorMessage)
		}
		if res.ErrorCode != 0 {
			err := error(kafka.Error(res.ErrorCode))
			if res.ErrorMessage != "" {
				err = fmt.Errorf("%w: %s", err, res.ErrorMessage)
			}
			return 0, refused(login.Explain(session, err))
		}
		lifetime = res.SessionLifetimeMs
		if done, token, err = session.Next(ctx, res.AuthBytes); err != nil {
			return 0, refused(err)
		}
	}
	return time.Duration(max(0, min(lifetime, maxSession.Milliseconds()))) * time.Millisecond, nil
}

func isEOF(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
