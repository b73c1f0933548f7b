package kafkaio

import (
	"context"

	"github.com/segmentio/kafka-go/protocol"

	"github.com/tidewire/tidewire/kafkaio/internal/login"
	"github.com/tidewire/tidewire/kafkaio/internal/recordbatch"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// This file has the public names of the packages below this one.

type (
	// Config says how to reach Kafka. Only Brokers is required.
	Config = wire.Config
	// Client opens connections to brokers: with TLS, authenticated, and with agreed protocol
	// versions. Its methods may be called from any goroutine.
	Client = wire.Client
	// Security has the operator's settings for secure connections to Kafka.
	Security = login.Security
	// OAuth says where the tokens for OAUTHBEARER come from.
	OAuth = login.OAuth

	// AuthError: a broker refused our credentials.
	AuthError = wire.AuthError
	// VersionError: a broker and this program have no common version of a request.
	VersionError = wire.VersionError
	// ClientRefusedError: a token endpoint refused the client.
	ClientRefusedError = login.ClientRefusedError
	// BatchError: a record batch could not be read.
	BatchError = recordbatch.BatchError
)

// The names of the SASL mechanisms.
const (
	MechanismPlain       = login.MechanismPlain
	MechanismScramSHA256 = login.MechanismScramSHA256
	MechanismScramSHA512 = login.MechanismScramSHA512
	MechanismOAuthBearer = login.MechanismOAuthBearer
	MechanismAWSMSKIAM   = login.MechanismAWSMSKIAM
	MechanismGSSAPI      = login.MechanismGSSAPI
)

// Mechanisms lists the names, for messages.
var Mechanisms = login.Mechanisms

// ErrClosed is returned by a method if its receiver was closed before or during the call.
var ErrClosed = login.ErrClosed

// The reasons why a batch cannot be read. A *BatchError wraps one of these.
var (
	ErrChecksum      = recordbatch.ErrChecksum
	ErrMalformed     = recordbatch.ErrMalformed
	ErrBatchTooLarge = recordbatch.ErrBatchTooLarge
)

// NewClient checks cfg and returns a Client. It opens no connection.
func NewClient(cfg Config) (*Client, error) { return wire.NewClient(cfg) }

// RoundTrip sends req over conn and returns the answer. It returns when ctx ends. After any error
// the connection must be closed.
func RoundTrip(ctx context.Context, conn *protocol.Conn, req protocol.Message) (protocol.Message, error) {
	return wire.RoundTrip(ctx, conn, req)
}

// CheckTokenURL returns why s cannot be the address of a token endpoint, or nil.
func CheckTokenURL(s string) error { return login.CheckTokenURL(s) }
