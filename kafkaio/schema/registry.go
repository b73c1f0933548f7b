package schema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/httpclient"
	"github.com/tidewire/tidewire/internal/secret"
)

// RegistryConfig has the address of a schema registry and the login for it.
type RegistryConfig struct {
	URLs     []string // addresses of one registry: if one cannot be reached, the next is tried
	Username string
	Password secret.Secret
	// Token returns the current token, to be used instead of a user name. May be nil. If its error
	// wraps ErrLogin, trying again does not help until a setting is changed.
	Token     func(context.Context) (string, error)
	Headers   func() http.Header // returns additional headers for each request; may be nil
	Transport http.RoundTripper
	// KafkaID returns Kafka's cluster id, by which the registry tells topics of one name apart. If it is nil or
	// returns nothing, the associations of all clusters count.
	KafkaID func(context.Context) (string, error)
	// Pinned has the schemas to encode with, by default subject, instead of the newest ones.
	Pinned map[string]uint32
	// WaivesConditions reports whether a topic takes publishes although its schema has conditions. It may be nil.
	WaivesConditions func(topic string) bool
	// NamedUnions makes a record say which it is, if its Avro union has several.
	NamedUnions bool
	Log         zerolog.Logger
}

// Registry is a client for a registry with Confluent's API.
type Registry struct {
	client      *sr.Client
	kafkaID     func(context.Context) (string, error)
	pinned      map[string]uint32
	waives      func(topic string) bool
	namedUnions bool
	log         zerolog.Logger
	newest      sync.Map // *newest by default subject
	models      sync.Map // *newestModel by topic
}

var _ bridge.Schemas = (*Registry)(nil)

const (
	// registryTimeout is the time limit for one request, and questionTimeout the limit for all
	// requests for a schema and the schemas that it refers to.
	registryTimeout = 5 * time.Second
	questionTimeout = 3 * registryTimeout
	// maxReferences is how many schemas a schema may refer to, directly or indirectly.
	maxReferences = 256
)

// NewRegistry returns a client. It connects at the first request.
func NewRegistry(c RegistryConfig) (*Registry, error) {
	client, err := sr.NewClient(sr.URLs(c.URLs...), sr.UserAgent("tidewire"),
		sr.HTTPClient(&http.Client{
			Transport: &bounded{c.Transport}, Timeout: registryTimeout,
			CheckRedirect: httpclient.NoRedirects,
		}),
		sr.PreReq(func(r *http.Request) error { // for each request, because secrets may change
			if query, ok := r.Context().Value(queryKey{}).(string); ok {
				r.URL.RawQuery = query
			}
			if c.Headers != nil {
				maps.Copy(r.Header, c.Headers())
			}
			switch {
			case c.Token != nil:
				token, err := c.Token(r.Context())
				if err != nil {
					return err
				}
				r.Header.Set("Authorization", "Bearer "+token)
			case c.Username != "":
				r.SetBasicAuth(c.Username, c.Password.Value())
			}
			return nil
		}))
	if err != nil {
		return nil, err
	}
	return &Registry{
		client: client, kafkaID: c.KafkaID, pinned: c.Pinned, waives: c.WaivesConditions, namedUnions: c.NamedUnions, log: c.Log,
	}, nil
}

// Schema implements bridge.Schemas.
func (r *Registry) Schema(ctx context.Context, id bridge.SchemaID) (bridge.Schema, error) {
	return r.SchemaIn(ctx, "", id)
}

// SchemaIn implements bridge.Schemas.
func (r *Registry) SchemaIn(ctx context.Context, subject string, id bridge.SchemaID) (bridge.Schema, error) {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	var found registered
	var err error
	if n, ok := id.Number(); ok && n == 0 {
		return bridge.Schema{}, fmt.Errorf("%w with id 0. If Apicurio's serializers write 8-byte ids, "+
			"set apicurio.registry.as-confluent=true and apicurio.registry.use-id=contentId for them", bridge.ErrNoSchema)
	} else if ok {
		found, err = r.byNumber(ctx, subject, int(n))
	} else {
		err = refused(r.client.Do(ctx, http.MethodGet, "/schemas/guids/"+id.String(), nil, &found))
	}
	if err != nil {
		return bridge.Schema{}, err
	}
	return r.whole(ctx, found)
}

// byNumber asks for a schema as Confluent's deserializers do: with the subject, by which the registry
// chooses the context. A refused request is not repeated without it, because another context would answer.
func (r *Registry) byNumber(ctx context.Context, subject string, n int) (found registered, err error) {
	if subject != "" {
		ctx = sr.WithParams(ctx, sr.Subject(subject))
	}
	err = r.client.Do(ctx, http.MethodGet, "/schemas/ids/"+strconv.Itoa(n), nil, &found)
	found.Subject = cmp.Or(found.Subject, subject)
	answer, isAnswer := errors.AsType[*sr.ResponseError](err)
	if err = refused(err); isAnswer && answer.StatusCode == http.StatusNotFound && answer.ErrorCode != 0 {
		err = unknownIDError{err}
	} else if subject != "" && errors.Is(err, ErrLogin) {
		err = fmt.Errorf("%w: check the login, and let it read the subject %s", err, subject)
	}
	return found, err
}

// An unknownIDError is a port.ErrUnknownID with the registry's answer as its text.
type unknownIDError struct{ error }

func (unknownIDError) Unwrap() error { return port.ErrUnknownID }

// registered is the registry's answer about a schema. Rules replaces the client library's rule set, which lacks the
// rules that encrypt a whole value.
type registered struct {
	sr.Schema
	Subject string  `json:"subject"`
	ID      int     `json:"id"`
	Rules   ruleSet `json:"ruleSet"`
	// topicSubject is the subject for which toWrite has asked. Subject may be another, or have a context in front.
	topicSubject string
}

// whole returns a schema together with the schemas that it refers to.
func (r *Registry) whole(ctx context.Context, found registered) (bridge.Schema, error) {
	s := bridge.Schema{Type: found.Type.String(), Text: found.Schema.Schema}
	size := len(s.Text)
	seen := make(map[string]bool)
	var collect func(string, []sr.SchemaReference) error // a schema comes after those that it refers to
	collect = func(parent string, refs []sr.SchemaReference) error {
		for _, ref := range refs {
			if seen[ref.Name] {
				continue
			}
			seen[ref.Name] = true
			if len(seen) > maxReferences {
				return fmt.Errorf("%w that can be used: the registered one refers to more than %d others", bridge.ErrNoSchema, maxReferences)
			}
			subject := inContextOf(parent, ref.Subject)
			other, err := r.client.SchemaByVersion(sr.WithParams(ctx, sr.ShowDeleted), subject, ref.Version)
			if err != nil {
				return fmt.Errorf("referenced schema %q: %w", ref.Name, refused(err))
			}
			if size += len(other.Schema.Schema); size > bridge.MaxSchema {
				break
			}
			if err := collect(cmp.Or(other.Subject, subject), other.References); err != nil {
				return err
			}
			s.References = append(s.References, bridge.SchemaReference{Name: ref.Name, Text: other.Schema.Schema})
		}
		return nil
	}
	if err := collect(found.Subject, found.References); err != nil {
		return bridge.Schema{}, err
	}
	if size > bridge.MaxSchema {
		return bridge.Schema{}, fmt.Errorf("%w that can be used: the registered one and those that it refers to have more than %d bytes together", bridge.ErrNoSchema, bridge.MaxSchema)
	}
	return s, nil
}

// ErrLogin: the registry refuses this node's login.
var ErrLogin = fmt.Errorf("%w the login", port.ErrRegistryRefuses)

// refused converts an error of the registry. It distinguishes final answers from a registry that
// cannot answer now, or not to this node.
func refused(err error) error {
	var answer *sr.ResponseError
	if !errors.As(err, &answer) {
		return err
	}
	text := answer.Error()
	// An answer with these codes may repeat the password.
	unknown := answer.StatusCode == http.StatusUnauthorized || answer.StatusCode == http.StatusForbidden
	if answer.StatusCode == http.StatusNotFound && answer.ErrorCode == 0 {
		text = "no schema registry answers at this path"
	} else if unknown || answer.ErrorCode == 0 || len(text) > 200 {
		// An answer that is not the registry's own may repeat headers.
		text = http.StatusText(answer.StatusCode)
	}
	err = fmt.Errorf("%s answers %d: %s", answer.URL, answer.StatusCode, text)
	switch answer.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("%w: %w", ErrLogin, err)
	case http.StatusNotFound, http.StatusBadRequest, http.StatusUnprocessableEntity:
		return fmt.Errorf("%w: %w", bridge.ErrNoSchema, err)
	}
	return err
}

// Reader implements bridge.Schemas.
func (r *Registry) Reader(s bridge.Schema) (bridge.ValueReader, error) { return Reader(r.dialect(s)) }

// bounded limits the length of the registry's answers, because the client reads each into memory.
type bounded struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (b *bounded) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := b.RoundTripper.RoundTrip(r)
	if err == nil {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.LimitReader(resp.Body, 8*bridge.MaxSchema), resp.Body} // a quoted byte may take six
	}
	return resp, err
}
