package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/usertext"
)

// clientFlags are the flags of the commands that connect as a client.
type clientFlags struct {
	nodes, token, tokenFile, ca string
	tls                         bool

	hasToken bool // set by config
}

func (c *clientFlags) register(f *flagSet, e env) {
	f.StringVar(&c.nodes, "nodes", or(e.get("TIDECTL_NODES"), "127.0.0.1:8080,127.0.0.1:8180,127.0.0.1:8280"),
		"`addresses` of the nodes' client ports, tried in this order (TIDECTL_NODES)")
	// The default is not the token itself: -h prints defaults.
	f.StringVar(&c.token, "token", "", "`token` to authenticate with (TIDECTL_TOKEN, TIDEWIRE_TOKEN); other users of this machine can see it in the process list")
	f.StringVar(&c.tokenFile, "token-file", "", "`file` with the token; sub, pub and request reload it before the token expires")
	f.BoolVar(&c.tls, "tls", false, "the client ports of -nodes speak TLS")
	f.StringVar(&c.ca, "ca", "", "PEM `file` with the CA of their certificates; turns on -tls")
}

// addresses returns those of -nodes, and the TLS settings of -tls and -ca. If these are nil, each address decides about TLS.
func (c *clientFlags) addresses() ([]string, *tls.Config, error) {
	secure, err := readTLS(c.tls, "-ca", c.ca)
	nodes := secureAddresses(c.nodes, secure != nil)
	if secure != nil {
		err = requireTLS(nodes, "-tls or -ca is set")
	}
	return nodes, secure, err
}

// hosts is addresses for verify and bench, which take no schemes, and use TLS for all nodes or for none.
func (c *clientFlags) hosts() ([]string, *tls.Config, error) {
	nodes, secure, err := c.addresses()
	if err == nil && secure == nil && slices.ContainsFunc(nodes, hasTLS) {
		secure, err = &tls.Config{MinVersion: tls.VersionTLS12}, requireTLS(nodes, "another one has it")
	}
	if err != nil {
		return nil, nil, err
	}
	defaultPort := "80"
	if secure != nil {
		defaultPort = "443"
	}
	for i, node := range nodes {
		if schemeOf(node) == "" {
			continue
		}
		u, err := url.Parse(node)
		if err != nil {
			return nil, nil, fmt.Errorf("%w: -nodes: %w", errUsage, err)
		}
		nodes[i] = net.JoinHostPort(u.Hostname(), or(u.Port(), defaultPort)) + strings.TrimSuffix(strings.TrimSuffix(u.Path, "/"), "/ws")
	}
	return nodes, secure, nil
}

// fixedToken returns the token for a command that does not renew it. Empty: none.
func (c *clientFlags) fixedToken(e env) (string, error) {
	if c.tokenFile == "" {
		return or(or(c.token, e.get("TIDECTL_TOKEN")), e.get("TIDEWIRE_TOKEN")), nil
	}
	if c.token != "" {
		return "", fmt.Errorf("%w: -token and -token-file are both given", errUsage)
	}
	token, err := readToken(c.tokenFile)
	if err != nil {
		return "", fmt.Errorf("%w: -token-file: %w", errUsage, err)
	}
	return token, nil
}

// readToken reads a token from a file. No token has more than 16 KiB.
func readToken(path string) (string, error) {
	text, err := usertext.ReadFile(path, 32<<10)
	if err != nil {
		return "", err
	}
	token := usertext.Value(string(text))
	if token == "" {
		return "", errors.New("the file has no token")
	}
	return token, nil
}

// config returns the settings for a client: addresses, token and TLS.
func (c *clientFlags) config(e env) (cfg tidewire.Config, err error) {
	cfg = tidewire.Config{InOrder: true}
	if cfg.Token, err = c.fixedToken(e); err != nil {
		return cfg, err
	}
	c.hasToken = cfg.Token != ""
	if c.tokenFile != "" {
		cfg.TokenSource = func(context.Context) (string, error) { return readToken(c.tokenFile) }
	}
	var secure *tls.Config
	cfg.Nodes, secure, err = c.addresses()
	if err != nil || secure == nil {
		return cfg, err
	}
	cfg.HTTPClient = &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true}}
	return cfg, nil
}

// client makes a client that reports changes of its connection on standard error.
func (c *clientFlags) client(e env) (*tidewire.Client, error) {
	cfg, err := c.config(e)
	if err != nil {
		return nil, err
	}
	return connect(cfg, e)
}

func connect(cfg tidewire.Config, e env) (*tidewire.Client, error) {
	log := newConnectionLog(e.err)
	cfg.OnState, cfg.OnWarning = log.state, log.warning
	client, err := tidewire.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUsage, err)
	}
	return client, nil
}

// tokenError returns errNoToken if a load has failed because the cluster requires a token, else
// err.
func (c *clientFlags) tokenError(ctx context.Context, e env, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, errUsage) {
		return err
	}
	cfg, wrong := c.config(e)
	if wrong != nil || c.hasToken {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	cfg.OnState = func(s tidewire.State) {
		if explained := c.explain(s.Err); errors.Is(explained, errNoToken) {
			err = explained
		}
		cancel()
	}
	client, wrong := tidewire.New(cfg)
	if wrong != nil {
		return err
	}
	<-ctx.Done()
	_ = client.Close() // after it OnState is not called
	return err
}

// explain replaces an error about a missing token with one that says what to do.
func (c *clientFlags) explain(err error) error {
	var refused *tidewire.Error
	if !c.hasToken && errors.As(err, &refused) && refused.Code == tidewire.CodeUnauthenticated {
		return errNoToken
	}
	return err
}

var errNoToken = errors.New("the cluster requires a token: set TIDECTL_TOKEN, or name a file with -token-file")
