package tidewire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Config says where a cluster is and how to connect to it. Only Nodes is required. The zero values
// of the other fields suit most applications.
type Config struct {
	// Nodes are the client addresses of the cluster's nodes. Each is "host:port" or a URL with the
	// scheme ws, wss, http or https. For a proxy use a URL such as "wss://example.com", or
	// "https://example.com/live/", to which "ws" is added. The path of a ws or wss URL is used
	// unchanged. Required.
	Nodes []string
	// InOrder makes the client try Nodes in their order. Otherwise the order is random, so that many
	// clients with the same list spread over the cluster, also when a node stops.
	InOrder bool
	// Token is sent in the auth op. Empty: none.
	Token string
	// TokenSource returns a token. It is called before every connection, before the last token
	// expires, and when the server refuses an op because it needs a token. It takes precedence over
	// Token. It may take as long as it needs, and may be called from several goroutines: after each
	// minute without an answer it is called again, and the first token counts. Close ends its
	// context, and does not wait for it.
	//
	// An empty result means that there is no token. If the cluster requires one, subscriptions and
	// publishes are refused, and the client connects again when it is next used. While a hold is open,
	// it keeps asking for a token, with its backoff.
	//
	// All tokens must belong to the same user. For another user, close the client and create a new
	// one. If the user changes all the same, or logs out, the publishes that wait are not sent: they
	// fail with CodeOtherUser. Requests and holds end too.
	TokenSource func(context.Context) (string, error)
	// Replies is the subject under which the backend writes this user's replies, such as
	// Subject("replies", "anna"). Only Request needs it.
	Replies string
	// Log gets messages for operators. Nil: only warnings are logged, as OnWarning says.
	Log *slog.Logger
	// OnState is called for each connection that is made or lost, and with the reason if the client
	// stops for good (a fixed token was refused). The client's own goroutine calls it, in order. It
	// must not block or call Close.
	OnState func(State)
	// OnWarning gets what a node says about an op that it has accepted, but that is probably a mistake, such as
	// a filter that can match nothing. Each warning comes once, and only the first 100 do. It must not block or
	// call Close. Nil: warnings go to Log, or without one to slog's default logger.
	OnWarning func(warning string)
	// HTTPClient is used for the WebSocket handshake and for pages. Nil: the client creates its own.
	// Unless it has a CheckRedirect, the client refuses a redirect to an address without TLS.
	HTTPClient *http.Client
	// DialTimeout limits the time from dialling to the server's welcome. Zero: 10 s.
	DialTimeout time.Duration
	// BackoffBase and BackoffMax are the limits of the exponential backoff (with full jitter)
	// between connections. Zero: 250 ms and 20 s.
	BackoffBase, BackoffMax time.Duration
	// MaxMessageBytes is the largest frame that is accepted from a server. Zero: 64 MiB.
	MaxMessageBytes int64
	// MaxPublishes is how many publishes may run at once. Beyond that Publish waits, and
	// PublishAsync returns ErrQueueFull. Zero: 256.
	MaxPublishes int
}

// State is a change of a client's connection.
type State struct {
	Connected bool
	Node      string        // the node's name; empty if it is unknown
	Addr      string        // the URL that was dialled
	Session   string        // the server's id of the connection
	Err       error         // if not connected: why
	RetryIn   time.Duration // if not connected: the wait before the next node is tried
}

// withDefaults checks the configuration and sets the defaults.
func (c Config) withDefaults() (Config, error) {
	if len(c.Nodes) == 0 {
		return c, errors.New("tidewire: Config.Nodes is empty: name at least one node, as host:port")
	}
	nodes := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		u, err := nodeURL(n)
		if err != nil {
			return c, err
		}
		nodes[i] = u
	}
	c.Nodes = nodes
	if c.Replies != "" && (c.Replies[0] != '/' || strings.HasSuffix(c.Replies, "/*") || strings.HasSuffix(c.Replies, "/")) {
		return c, fmt.Errorf("tidewire: Config.Replies is %q: use a subject such as /replies/anna, without a pattern", c.Replies)
	}
	if c.OnWarning == nil {
		log := cmp.Or(c.Log, slog.Default())
		c.OnWarning = func(warning string) { log.Warn("tidewire: " + warning) }
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.OnState == nil {
		c.OnState = func(State) {}
	}
	def(&c.DialTimeout, 10*time.Second)
	def(&c.BackoffBase, 250*time.Millisecond)
	def(&c.BackoffMax, 20*time.Second)
	def(&c.MaxMessageBytes, 64<<20)
	def(&c.MaxPublishes, 256)
	if c.BackoffMax < c.BackoffBase {
		return c, fmt.Errorf("tidewire: Config.BackoffMax is %s: it must be at least BackoffBase (%s)", c.BackoffMax, c.BackoffBase)
	}
	return c, nil
}

func def[T int | int64 | time.Duration](field *T, value T) {
	if *field <= 0 {
		*field = value
	}
}

// nodeURL returns the URL to dial for an entry of Config.Nodes.
func nodeURL(node string) (string, error) {
	text := strings.TrimSpace(node)
	if !strings.Contains(text, "://") {
		text = "ws://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Port() == "" && u.Scheme == "ws" && !strings.Contains(node, "://") {
		return "", fmt.Errorf("tidewire: node %q is neither host:port nor a ws:// or wss:// URL", node)
	}
	base := true
	switch u.Scheme {
	case "ws", "wss":
		base = !strings.Contains(node, "://") // otherwise the path is that of the WebSocket
	case "http":
		u.Scheme = "ws"
	case "https":
		u.Scheme = "wss"
	default:
		return "", fmt.Errorf("tidewire: node %q has the scheme %s: use ws or wss", node, u.Scheme)
	}
	if u.Path == "" || u.Path == "/" || base && strings.HasSuffix(u.Path, "/") {
		u = u.JoinPath("ws")
	}
	return u.String(), nil
}
