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

	"github.com/tidewire/tidewire/cmd/internal/certs"
	"github.com/tidewire/tidewire/internal/trust"
	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/replication"
)

// parseRegistry must run after the formats and the authorities were parsed.
func (e *env) parseRegistry(c *Config, p *problems) {
	const name = "TIDEWIRE_SCHEMA_REGISTRY"
	some := c.hasSchemas()
	switch {
	case e.SchemaUnions != "plain" && e.SchemaUnions != "named":
		p.add("TIDEWIRE_SCHEMA_UNIONS", e.SchemaUnions, "want plain or named")
	case e.SchemaUnions == "named" && e.SchemaRegistry == "":
		p.add("TIDEWIRE_SCHEMA_UNIONS", e.SchemaUnions, "given without TIDEWIRE_SCHEMA_REGISTRY")
	}
	if e.SchemaRegistry == "" {
		for _, v := range [][2]string{
			{"_USERNAME", e.SchemaRegistryUsername}, {"_PASSWORD", e.maskedSecret(name + "_PASSWORD")}, {"_TOKEN_URL", e.SchemaRegistryTokenURL},
			{"_SCOPE", e.SchemaRegistryScope}, {"_TOKEN", e.maskedSecret(name + "_TOKEN")}, {"_HEADERS", e.maskedSecret(name + "_HEADERS")},
			{"_TLS_CERT", e.SchemaRegistryTLSCert}, {"_TLS_KEY", e.SchemaRegistryTLSKey},
		} {
			if v[1] != "" {
				p.add(name+v[0], v[1], "given without TIDEWIRE_SCHEMA_REGISTRY")
			}
		}
		if some {
			p.add(name, "", "the form schema in TIDEWIRE_KAFKA_FORMATS needs the registry's address, such as http://registry:8081")
		}
		return
	}
	log := c.Log.With().Str("component", "schemas").Logger()
	r := schema.RegistryConfig{Pinned: c.pinned, NamedUnions: e.SchemaUnions == "named", Headers: e.registryHeaders(p), Log: log}
	for _, address := range usertext.List(e.SchemaRegistry) {
		u, err := url.Parse(address)
		switch {
		case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
			p.add(name, address, "want an address such as https://registry.example.com")
			continue
		case u.User != nil:
			p.add(name, address, "want the user in TIDEWIRE_SCHEMA_REGISTRY_USERNAME and _PASSWORD")
			continue
		}
		r.URLs = append(r.URLs, strings.TrimSuffix(address, "/"))
	}
	if !some && !c.mayHaveSchemas() {
		p.add(name, e.SchemaRegistry, "no topic has schemas: name those that do, as in TIDEWIRE_KAFKA_FORMATS=orders=schema")
	}
	e.registryLogin(c, &r, p)
	transport := &http.Transport{
		// Short, so that the next address is tried while records still wait for their schemas.
		DialContext: (&net.Dialer{Timeout: time.Second}).DialContext,
		Proxy:       http.ProxyFromEnvironment, MaxIdleConnsPerHost: 4, IdleConnTimeout: time.Minute, TLSHandshakeTimeout: 5 * time.Second, ForceAttemptHTTP2: true,
	}
	before := len(*p)
	p.pair(name+"_TLS_CERT", e.SchemaRegistryTLSCert, name+"_TLS_KEY", e.SchemaRegistryTLSKey)
	if e.SchemaRegistryTLSCert != "" && len(*p) == before {
		files, err := certs.Load(e.SchemaRegistryTLSCert, e.SchemaRegistryTLSKey, log)
		if err != nil {
			p.add(name+"_TLS_CERT", e.SchemaRegistryTLSCert, "%v", err)
			return
		}
		transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return files.GetCertificate(nil)
		}}
	}
	r.Transport = trust.Transport(transport, c.AuthRoots)
	c.Registry = &r
}

// registryLogin reads how to authenticate to the registry: as a user, with a token, or as a client
// of a token endpoint.
func (e *env) registryLogin(c *Config, r *schema.RegistryConfig, p *problems) {
	const name = "TIDEWIRE_SCHEMA_REGISTRY"
	user, password, token := e.SchemaRegistryUsername, e.secret(name+"_PASSWORD"), e.secret(name+"_TOKEN")
	switch {
	case token.IsSet() && (user != "" || password.IsSet() || e.SchemaRegistryTokenURL != ""):
		p.add(name+"_TOKEN", mask, "a user is given too: want one of them")
	case (user != "") != password.IsSet() || e.SchemaRegistryTokenURL != "" && user == "":
		p.add(name+"_USERNAME", user, "want %s_USERNAME and %[1]s_PASSWORD, or neither", name)
	case e.SchemaRegistryScope != "" && e.SchemaRegistryTokenURL == "":
		p.add(name+"_SCOPE", e.SchemaRegistryScope, "given without %s_TOKEN_URL", name)
	case token.IsSet():
		r.Token = func(context.Context) (string, error) { return token.Value(), nil }
	case e.SchemaRegistryTokenURL != "":
		if err := kafkaio.CheckTokenURL(e.SchemaRegistryTokenURL); err != nil {
			p.add(name+"_TOKEN_URL", e.SchemaRegistryTokenURL, "%v", err)
		}
		token, _ := kafkaio.OAuth{
			// It works until the process ends, because an edge node that starts again keeps this
			// configuration.
			TokenURL: e.SchemaRegistryTokenURL, ClientID: user, ClientSecret: password, Scope: e.SchemaRegistryScope, Roots: c.AuthRoots,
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
	const variable = "TIDEWIRE_SCHEMA_REGISTRY_HEADERS"
	given := e.secret(variable)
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
		p.add(variable, mask, "want name=value, and a comma before the next. Passwords and tokens have variables of their own")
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
