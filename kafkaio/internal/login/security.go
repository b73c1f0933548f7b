package login

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"

	"github.com/rs/zerolog"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"

	"github.com/tidewire/tidewire/internal/secret"
)

// Security has the operator's settings for secure connections to Kafka.
type Security struct {
	TLS  bool
	CA   string // path of the authorities for the brokers, in PEM or a trust store; empty: the system's
	Cert string // path of this client's certificate for mutual TLS: in PEM with Key, or a key store
	Key  string

	CAPassword   secret.Secret // of the trust store
	CertPassword secret.Secret // of the key store
	KeyPassword  secret.Secret // of the keys in the key store; none: CertPassword

	Mechanism string        // one of the Mechanism constants; empty: no SASL
	Username  string        // for PLAIN and SCRAM; the principal for GSSAPI
	Password  secret.Secret // read for each authentication
	OAuth     OAuth         // for OAUTHBEARER
	AWSRegion string        // for AWS_MSK_IAM
	Kerberos  Kerberos      // for GSSAPI

	// RefusalFile is where the pause after a refused credential is stored for the next start. It may be empty.
	RefusalFile string

	Log zerolog.Logger // reports changed files
}

// The names of the SASL mechanisms.
const (
	MechanismPlain       = "PLAIN"
	MechanismScramSHA256 = "SCRAM-SHA-256"
	MechanismScramSHA512 = "SCRAM-SHA-512"
	MechanismOAuthBearer = "OAUTHBEARER"
	MechanismAWSMSKIAM   = "AWS_MSK_IAM"
	MechanismGSSAPI      = "GSSAPI"
)

// Mechanisms lists the names, for messages.
var Mechanisms = []string{MechanismPlain, MechanismScramSHA256, MechanismScramSHA512, MechanismOAuthBearer, MechanismAWSMSKIAM, MechanismGSSAPI}

// Validate returns all faults of the settings. It does not read the files.
func (s Security) Validate() error {
	var errs []error
	if !s.TLS && (s.CA != "" || s.Cert != "" || s.Key != "") {
		errs = append(errs, errors.New("a CA, certificate or key is given, but TLS is off"))
	}
	if s.Cert == "" && s.Key != "" {
		errs = append(errs, errors.New("a client key is given without its certificate"))
	}
	errs = append(errs, s.validateMechanism()...)
	return errors.Join(errs...)
}

func (s Security) validateMechanism() (errs []error) {
	login := s.Username != "" || s.Password.IsSet()
	switch s.Mechanism {
	case "":
		if login || s.OAuth.isSet() || s.AWSRegion != "" || s.Kerberos != (Kerberos{}) {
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
	case MechanismGSSAPI:
		if s.Kerberos.Keytab == "" || s.Kerberos.Config == "" || s.Password.IsSet() {
			errs = append(errs, errors.New("SASL mechanism GSSAPI needs a keytab and a krb5.conf, and no password"))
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

func (s Security) mechanism() (sasl.Mechanism, error) {
	m := passwordMechanism{name: s.Mechanism, user: s.Username, password: s.Password, backoff: new(backoff)}
	switch s.Mechanism {
	case "":
		return nil, nil
	case MechanismOAuthBearer:
		return s.OAuth.mechanism(s.readRefusalFile()), nil
	case MechanismAWSMSKIAM:
		return mskMechanism(s.AWSRegion), nil
	case MechanismGSSAPI:
		return s.kerberosMechanism()
	case MechanismScramSHA256, MechanismScramSHA512:
		_, err := m.with(s.Password.Value())
		if err != nil {
			return nil, err
		}
	}
	m.backoff.file = s.readRefusalFile()
	return m, nil
}

// passwordMechanism is PLAIN or SCRAM. It reads the password each time a connection authenticates.
type passwordMechanism struct {
	name, user string
	password   secret.Secret
	backoff    *backoff
}

// A UserMechanism is a sasl.Mechanism that can name its user, for error messages.
type UserMechanism interface{ Username() string }

var (
	_ UserMechanism = passwordMechanism{}
	_ UserMechanism = (*oauthMechanism)(nil)
	_ UserMechanism = (*kerberosMechanism)(nil)
)

// passwordSession is one authentication with a password.
type passwordSession struct {
	sasl.StateMachine
	Attempt
}

// Name implements sasl.Mechanism.
func (m passwordMechanism) Name() string { return m.name }

// Start implements sasl.Mechanism.
func (m passwordMechanism) Start(ctx context.Context) (sasl.StateMachine, []byte, error) {
	password := m.password.Value()
	now, err := m.with(password)
	if err != nil {
		return nil, nil, err
	}
	session, first, err := now.Start(ctx)
	// With SCRAM a broker never sees the password, so it cannot ask a directory.
	attempt := Attempt{credential: m.backoff.of(fingerprintOf(m.name, m.user, password)), mayLock: m.name == MechanismPlain}
	return passwordSession{session, attempt}, first, err
}

// with returns the library's mechanism for a password.
func (m passwordMechanism) with(password string) (sasl.Mechanism, error) {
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
