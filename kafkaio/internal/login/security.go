package login

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/rs/zerolog"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"

	"github.com/tidewire/tidewire/internal/reload"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/usertext"
)

// Security has the operator's settings for secure connections to Kafka.
type Security struct {
	TLS  bool
	CA   string // path of PEM certificates of the authorities for the brokers; empty: the system's
	Cert string // path of this client's PEM certificate, for mutual TLS; needs Key
	Key  string

	Mechanism string        // one of the Mechanism constants; empty: no SASL
	Username  string        // for PLAIN and SCRAM
	Password  secret.Secret // read for each authentication
	OAuth     OAuth         // for OAUTHBEARER
	AWSRegion string        // for AWS_MSK_IAM

	Log zerolog.Logger // reports changed files
}

// The names of the SASL mechanisms.
const (
	MechanismPlain       = "PLAIN"
	MechanismScramSHA256 = "SCRAM-SHA-256"
	MechanismScramSHA512 = "SCRAM-SHA-512"
	MechanismOAuthBearer = "OAUTHBEARER"
	MechanismAWSMSKIAM   = "AWS_MSK_IAM"
)

// Mechanisms lists the names, for messages.
var Mechanisms = []string{MechanismPlain, MechanismScramSHA256, MechanismScramSHA512, MechanismOAuthBearer, MechanismAWSMSKIAM}

// Validate returns all faults of the settings. It does not read the files.
func (s Security) Validate() error {
	var errs []error
	if !s.TLS && (s.CA != "" || s.Cert != "" || s.Key != "") {
		errs = append(errs, errors.New("a CA, certificate or key is given, but TLS is off"))
	}
	switch {
	case s.Cert != "" && s.Key == "":
		errs = append(errs, errors.New("a client certificate is given without its key"))
	case s.Cert == "" && s.Key != "":
		errs = append(errs, errors.New("a client key is given without its certificate"))
	}
	errs = append(errs, s.validateMechanism()...)
	return errors.Join(errs...)
}

func (s Security) validateMechanism() (errs []error) {
	login := s.Username != "" || s.Password.IsSet()
	switch s.Mechanism {
	case "":
		if login || s.OAuth.isSet() || s.AWSRegion != "" {
			errs = append(errs, errors.New("credentials are given without a SASL mechanism"))
		}
	case MechanismPlain, MechanismScramSHA256, MechanismScramSHA512:
		if s.Username == "" {
			errs = append(errs, fmt.Errorf("SASL mechanism %s needs a user name", s.Mechanism))
		}
		if !s.Password.IsSet() {
			errs = append(errs, fmt.Errorf("SASL mechanism %s needs a password", s.Mechanism))
		}
	case MechanismOAuthBearer:
		if login {
			errs = append(errs, errors.New("SASL mechanism OAUTHBEARER needs no user name and no password"))
		}
		errs = append(errs, s.OAuth.Validate())
	case MechanismAWSMSKIAM:
		if login {
			errs = append(errs, errors.New("SASL mechanism AWS_MSK_IAM needs no user name and no password: it uses AWS's own variables"))
		}
		if !awsRegion.MatchString(s.AWSRegion) {
			errs = append(errs, fmt.Errorf("SASL mechanism AWS_MSK_IAM needs a region, such as eu-central-1, not %q", s.AWSRegion))
		}
	default:
		errs = append(errs, fmt.Errorf("SASL mechanism %q is none of %s", s.Mechanism, strings.Join(Mechanisms, ", ")))
	}
	return errs
}

// Build reads the files and returns the values for Config; either may be nil. If a file changes,
// new connections use the new content. The Client that gets the mechanism closes it.
func (s Security) Build() (func() *tls.Config, sasl.Mechanism, error) {
	if err := s.Validate(); err != nil {
		return nil, nil, err
	}
	tc, err := s.tlsConfig()
	if err != nil {
		return nil, nil, err
	}
	mech, err := s.mechanism()
	if err != nil {
		return nil, nil, err
	}
	return tc, mech, nil
}

// tlsConfig returns a function that returns the configuration for a new connection; nil without
// TLS.
func (s Security) tlsConfig() (func() *tls.Config, error) {
	if !s.TLS {
		return nil, nil
	}
	var files []string
	for _, name := range []string{s.CA, s.Cert, s.Key} {
		if name != "" {
			files = append(files, name)
		}
	}
	now, err := reload.New(reload.PEM(files...), s.parseTLS, func(_ *tls.Config, err error) {
		if err != nil {
			s.Log.Error().Err(err).Msg("the new certificates for Kafka cannot be used: the old ones stay in use")
			return
		}
		s.Log.Info().Strs("files", files).Msg("loaded new certificates for Kafka")
	})
	if err != nil {
		return nil, fmt.Errorf("read the certificates for Kafka: %w", err)
	}
	return now.Get, nil
}

// parseTLS parses the configured files, in the order CA, certificate, key.
func (s Security) parseTLS(content [][]byte) (*tls.Config, error) {
	tc := &tls.Config{MinVersion: tls.VersionTLS12} // ServerName is set for each broker
	if s.CA != "" {
		tc.RootCAs = x509.NewCertPool()
		if !tc.RootCAs.AppendCertsFromPEM(content[0]) {
			return nil, usertext.NotPEM(fmt.Errorf("the CA file %s contains no PEM certificate", s.CA), content[0])
		}
		content = content[1:]
	}
	if s.Cert != "" {
		cert, err := usertext.X509KeyPair(content[0], content[1])
		if err != nil {
			return nil, fmt.Errorf("the client certificate %s with the key %s: %w", s.Cert, s.Key, err)
		}
		tc.Certificates = []tls.Certificate{cert}
	}
	return tc, nil
}

func (s Security) mechanism() (sasl.Mechanism, error) {
	m := passwordMechanism{name: s.Mechanism, user: s.Username, password: s.Password}
	switch s.Mechanism {
	case "":
		return nil, nil
	case MechanismOAuthBearer:
		return s.OAuth.mechanism(), nil
	case MechanismAWSMSKIAM:
		return mskMechanism(s.AWSRegion), nil
	case MechanismScramSHA256, MechanismScramSHA512:
		if _, err := m.current(); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// passwordMechanism is PLAIN or SCRAM. It reads the password each time a connection authenticates.
type passwordMechanism struct {
	name, user string
	password   secret.Secret
}

// Name implements sasl.Mechanism.
func (m passwordMechanism) Name() string { return m.name }

// Start implements sasl.Mechanism.
func (m passwordMechanism) Start(ctx context.Context) (sasl.StateMachine, []byte, error) {
	now, err := m.current()
	if err != nil {
		return nil, nil, err
	}
	return now.Start(ctx)
}

// current returns the library's mechanism with the current password.
func (m passwordMechanism) current() (sasl.Mechanism, error) {
	password := m.password.Value()
	if m.name == MechanismPlain {
		return plain.Mechanism{Username: m.user, Password: password}, nil
	}
	algo := scram.SHA256
	if m.name == MechanismScramSHA512 {
		algo = scram.SHA512
	}
	now, err := scram.Mechanism(algo, m.user, password)
	if err != nil {
		// The library's error may contain the password.
		return nil, fmt.Errorf("SASL mechanism %s: the user name or password contains characters that SASLprep forbids", m.name)
	}
	return now, nil
}

// Username returns the user name for an AuthError.
func (m passwordMechanism) Username() string { return m.user }

// String returns the names of the mechanism and the user.
func (m passwordMechanism) String() string { return m.name + " as " + m.user }
