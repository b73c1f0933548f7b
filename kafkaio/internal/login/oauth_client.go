package login

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/tidewire/tidewire/internal/httpclient"
	"github.com/tidewire/tidewire/internal/secret"
)

// OAuth says where the token for OAUTHBEARER comes from: either Token, or TokenURL with ClientID
// and ClientSecret.
type OAuth struct {
	Token secret.Secret // read for each authentication; usually a file that another program renews

	TokenURL     string // https, or http on the loopback interface
	ClientID     string
	ClientSecret secret.Secret // read for each request for a token
	Scope        string        // separated by spaces; may be empty

	Extensions map[string]string // sent with the token (KIP-342); may be nil

	// Roots returns the authorities for the token endpoint's certificate; nil: the system's.
	Roots func() *x509.CertPool `json:"-"`
}

func (o OAuth) isSet() bool {
	return o.Token.IsSet() || o.TokenURL != "" || o.ClientID != "" || o.ClientSecret.IsSet() || o.Scope != "" || len(o.Extensions) > 0
}

// Validate returns all faults of o, one on each line.
func (o OAuth) Validate() error {
	var errs []error
	switch {
	case o.Token.IsSet() && (o.TokenURL != "" || o.ClientID != "" || o.ClientSecret.IsSet() || o.Scope != ""):
		errs = append(errs, errors.New("OAUTHBEARER has both a token and a token endpoint: want one of them"))
	case o.Token.IsSet():
	case o.TokenURL == "":
		errs = append(errs, errors.New("OAUTHBEARER needs a token or a token endpoint"))
	default:
		errs = append(errs, CheckTokenURL(o.TokenURL))
		if o.ClientID == "" || !o.ClientSecret.IsSet() {
			errs = append(errs, errors.New("OAUTHBEARER's token endpoint needs a client id and a client secret"))
		}
	}
	for name, value := range o.Extensions {
		if !extensionName.MatchString(name) || name == "auth" || !extensionValue.MatchString(value) {
			errs = append(errs, fmt.Errorf("OAUTHBEARER's extension %q: want letters (but not auth), and printable characters as the value", name))
		}
	}
	return errors.Join(errs...)
}

// CheckTokenURL requires TLS if the client secret would be sent over a network.
func CheckTokenURL(s string) error {
	u, err := url.Parse(s)
	switch {
	case err != nil || u.Host == "" || u.User != nil || u.Fragment != "":
		return errors.New("the token endpoint: want an address such as https://login.example.com/oauth2/token, without a user")
	case u.Scheme == "https":
		return nil
	case u.Scheme == "http":
		if ip := net.ParseIP(u.Hostname()); u.Hostname() == "localhost" || ip != nil && ip.IsLoopback() {
			return nil
		}
	}
	return errors.New("the token endpoint: want https, because the client secret is sent to it (http only on the loopback interface)")
}

func (o OAuth) mechanism(file *refusalFile) *oauthMechanism {
	if o.Token.IsSet() {
		return &oauthMechanism{extensions: o.Extensions, token: func(context.Context) (string, error) { return o.Token.Value(), nil }}
	}
	token, end := o.tokens(file)
	return &oauthMechanism{user: o.ClientID, extensions: o.Extensions, token: token, closeFunc: end}
}

// Tokens returns two functions: one returns an unexpired token of the token endpoint, the other
// stops fetching tokens.
func (o OAuth) Tokens() (token func(context.Context) (string, error), end func()) {
	return o.tokens(nil)
}

func (o OAuth) tokens(file *refusalFile) (token func(context.Context) (string, error), end func()) {
	c := &credentialsClient{OAuth: o, http: tokenHTTPClient(o.Roots), backoff: backoff{file: file}}
	cache := newTokenCache(c.fetch)
	return cache.get, func() {
		cache.close()
		file.flush()
		c.http.CloseIdleConnections()
	}
}

// credentialsClient requests tokens from a token endpoint (RFC 6749, section 4.4).
type credentialsClient struct {
	OAuth
	http    *http.Client
	backoff backoff
}

// defaultTokenLife is the lifetime of a token if its endpoint does not return one.
const defaultTokenLife = time.Minute

func (c *credentialsClient) fetch(ctx context.Context) (token, error) {
	password := c.ClientSecret.Value()
	config := clientcredentials.Config{ClientID: c.ClientID, ClientSecret: password, TokenURL: c.TokenURL, Scopes: strings.Fields(c.Scope)}
	const server = "token endpoint"
	attempts := c.backoff.of(fingerprintOf(c.TokenURL, c.ClientID, c.Scope, password))
	err := attempts.begin(ctx, server)
	if err != nil {
		return token{}, err
	}
	t, err := config.Token(context.WithValue(ctx, oauth2.HTTPClient, c.http))
	if err != nil {
		explained := c.explain(err, password)
		attempts.end(server, explained, endpointPauses(err))
		return token{}, explained
	}
	attempts.end(server, nil, nil)
	if t.Expiry.IsZero() {
		t.Expiry = time.Now().Add(defaultTokenLife)
	}
	return token{value: t.AccessToken, expiry: t.Expiry}, nil
}

// endpointPauses returns the pauses after an error of the library, or nil if it is no refusal.
func endpointPauses(err error) *schedule {
	var refused *oauth2.RetrieveError
	if !errors.As(err, &refused) {
		return nil
	}
	switch status := refused.Response.StatusCode; {
	case status == http.StatusUnauthorized, refused.ErrorCode == "invalid_client":
		return &clientSecretPauses
	case status == http.StatusBadRequest, status == http.StatusForbidden:
		return &briefPauses
	}
	return nil
}

// explain rewrites an error of the library, which would contain the endpoint's whole answer,
// whatever that is.
func (c *credentialsClient) explain(err error, password string) error {
	u, _ := url.Parse(c.TokenURL) // checked by Validate
	where := u.Scheme + "://" + u.Host + u.Path
	var refused *oauth2.RetrieveError
	var dial *url.Error
	switch {
	case errors.As(err, &refused):
		said := refused.Response.Status
		if refused.ErrorCode != "" {
			said += ", " + refused.ErrorCode
		}
		if refused.ErrorDescription != "" {
			said += ": " + refused.ErrorDescription
		}
		said = scrub(clip(said), password, url.QueryEscape(password),
			base64.StdEncoding.EncodeToString([]byte(url.QueryEscape(c.ClientID)+":"+url.QueryEscape(password))))
		message := fmt.Sprintf("the token endpoint %s refuses client %q: %s", where, c.ClientID, said)
		switch refused.Response.StatusCode {
		case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden:
			return ClientRefusedError(message)
		}
		return errors.New(message)
	case errors.As(err, &dial):
		return fmt.Errorf("request a token from %s: %w", where, dial.Err)
	}
	return fmt.Errorf("the token endpoint %s returned no token: its answer does not follow RFC 6749", where)
}

// ClientRefusedError: a token endpoint refuses this client. Trying again does not help until a
// setting is changed.
type ClientRefusedError string

func (e ClientRefusedError) Error() string { return string(e) }

// scrub removes secrets from a text.
func scrub(text string, secrets ...string) string {
	for _, s := range secrets {
		if s != "" {
			text = strings.ReplaceAll(text, s, "[secret]")
		}
	}
	return text
}

// tokenHTTPClient returns a client that does not follow redirects, because it would send the client
// secret to the new address.
func tokenHTTPClient(roots func() *x509.CertPool) *http.Client {
	return &http.Client{
		Timeout:       tokenTimeout,
		CheckRedirect: httpclient.NoRedirects,
		Transport:     httpclient.NewTransport(httpclient.Config{Roots: roots}),
	}
}
