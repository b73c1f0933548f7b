package config

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/httpclient"
	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/certs"
)

// parseRegistry must run after the formats and the authorities were parsed.
func (e *env) parseRegistry(c *Config, p *problems) {
	some := c.hasSchemas()
	switch {
	case e.SchemaUnions.value != "plain" && e.SchemaUnions.value != "named":
		p.refuse(e.SchemaUnions, "want plain or named")
	case e.SchemaUnions.value == "named" && !e.SchemaRegistry.isSet() && !e.SchemaFiles.isSet():
		p.refuse(e.SchemaUnions, "given without TIDEWIRE_SCHEMA_REGISTRY or TIDEWIRE_SCHEMA_FILES")
	}
	if !e.SchemaRegistry.isSet() {
		for _, s := range []setting{
			e.SchemaRegistryUsername, e.masked(e.SchemaRegistryPassword), e.SchemaRegistryTokenURL, e.SchemaRegistryScope,
			e.masked(e.SchemaRegistryToken), e.masked(e.SchemaRegistryHeaders), e.SchemaRegistryTLSCert, e.SchemaRegistryTLSKey,
		} {
			if s.isSet() {
				p.refuse(s, "given without TIDEWIRE_SCHEMA_REGISTRY")
			}
		}
		if some {
			p.add(e.SchemaRegistry.name, "", "the form schema in TIDEWIRE_KAFKA_FORMATS needs the registry's address, such as http://registry:8081. "+
				"Without a registry, see TIDEWIRE_SCHEMA_FILES")
		}
		return
	}
	log := c.Log.With().Str("component", "schemas").Logger()
	r := schema.RegistryConfig{
		Pinned: c.pinned, WaivesConditions: c.waivesConditions(), NamedUnions: e.SchemaUnions.value == "named",
		Headers: e.registryHeaders(p), Log: log,
	}
	for _, address := range e.SchemaRegistry.list() {
		u, err := url.Parse(address)
		switch {
		case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
			p.add(e.SchemaRegistry.name, address, "want an address such as https://registry.example.com")
			continue
		case u.User != nil:
			p.add(e.SchemaRegistry.name, address, "want the user in TIDEWIRE_SCHEMA_REGISTRY_USERNAME and _PASSWORD")
			continue
		}
		r.URLs = append(r.URLs, strings.TrimSuffix(address, "/"))
	}
	if !some && !c.mayHaveSchemas() {
		p.refuse(e.SchemaRegistry, "no topic has schemas: name those that do, as in TIDEWIRE_KAFKA_FORMATS=orders=schema")
	}
	e.registryLogin(c, &r, p)
	// The timeouts are short, so that the next address is tried while records still wait for their schemas.
	transport := httpclient.Config{Roots: c.AuthRoots, Dial: (&net.Dialer{Timeout: time.Second}).DialContext, HandshakeTimeout: 5 * time.Second}
	before := len(*p)
	p.pair(e.SchemaRegistryTLSCert, e.SchemaRegistryTLSKey)
	if e.SchemaRegistryTLSCert.isSet() && len(*p) == before {
		files, err := certs.Load(e.SchemaRegistryTLSCert.value, e.SchemaRegistryTLSKey.value, log)
		if err != nil {
			p.refuse(e.SchemaRegistryTLSCert, "%v", err)
			return
		}
		transport.TLS = &tls.Config{MinVersion: tls.VersionTLS12, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return files.GetCertificate(nil)
		}}
	}
	r.Transport = httpclient.NewTransport(transport)
	c.Registry = &r
}

// registryLogin reads how to authenticate to the registry: as a user, with a token, or as a client
// of a token endpoint.
func (e *env) registryLogin(c *Config, r *schema.RegistryConfig, p *problems) {
	user, password, token := e.SchemaRegistryUsername.value, e.secret(e.SchemaRegistryPassword), e.secret(e.SchemaRegistryToken)
	switch {
	case token.IsSet() && (user != "" || password.IsSet() || e.SchemaRegistryTokenURL.isSet()):
		p.add(e.SchemaRegistryToken.name, mask, "a user is given too: want one of them")
	case (user != "") != password.IsSet() || e.SchemaRegistryTokenURL.isSet() && user == "":
		p.add(e.SchemaRegistryUsername.name, user, "want %s_USERNAME and %[1]s_PASSWORD, or neither", e.SchemaRegistry.name)
	case e.SchemaRegistryScope.isSet() && !e.SchemaRegistryTokenURL.isSet():
		p.refuse(e.SchemaRegistryScope, "given without %s_TOKEN_URL", e.SchemaRegistry.name)
	case token.IsSet():
		r.Token = func(context.Context) (string, error) { return token.Value(), nil }
	case e.SchemaRegistryTokenURL.isSet():
		if err := kafkaio.CheckTokenURL(e.SchemaRegistryTokenURL.value); err != nil {
			p.refuse(e.SchemaRegistryTokenURL, "%v", err)
		}
		token, _ := kafkaio.OAuth{
			// It works until the process ends, because an edge node that starts again keeps this
			// configuration.
			TokenURL: e.SchemaRegistryTokenURL.value, ClientID: user, ClientSecret: password, Scope: e.SchemaRegistryScope.value, Roots: c.AuthRoots,
		}.Tokens()
		r.Token = func(ctx context.Context) (string, error) {
			t, err := token(ctx)
			if errors.As(err, new(kafkaio.ClientRefusedError)) {
				err = fmt.Errorf("%w: %w", schema.ErrLogin, err)
			}
			return t, err
		}
	default:
		r.Username, r.Password = user, password
	}
}

var headerName = regexp.MustCompile(`^[A-Za-z0-9-]+$`)

// registryHeaders returns a function that reads the headers for the registry. They may have
// secrets, and change with their file.
func (e *env) registryHeaders(p *problems) func() http.Header {
	given := e.secret(e.SchemaRegistryHeaders)
	read := func() (headers http.Header, ok bool) {
		headers, ok = make(http.Header), true
		for _, item := range usertext.List(usertext.Value(given.Value())) {
			name, value, pair := strings.Cut(item, "=")
			if name = strings.TrimSpace(name); !pair || !headerName.MatchString(name) || strings.EqualFold(name, "Authorization") {
				ok = false
				continue
			}
			headers.Set(name, strings.TrimSpace(value))
		}
		return headers, ok
	}
	if _, ok := read(); !ok {
		p.add(e.SchemaRegistryHeaders.name, mask, "want name=value, and a comma before the next. Passwords and tokens have variables of their own")
	}
	return func() http.Header {
		headers, _ := read()
		return headers
	}
}

// plainRegistry returns an address of the registry to which a password or token is sent
// unencrypted.
func (c *Config) plainRegistry() string {
	if c.Registry == nil || c.Registry.Username == "" && c.Registry.Token == nil {
		return ""
	}
	i := slices.IndexFunc(c.Registry.URLs, func(address string) bool {
		u, err := url.Parse(address)
		return err == nil && u.Scheme == "http" && !replication.OnLoopback(net.JoinHostPort(u.Hostname(), "80"))
	})
	if i < 0 {
		return ""
	}
	return c.Registry.URLs[i]
}
