package schema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file finds the subject of a topic's keys or values as Confluent's AssociatedNameStrategy does. The subject
// selects the context, and with it the meaning of each schema id.

// wildcard stands for every Kafka cluster, or for every topic, in a request for associations.
const wildcard = "-"

// A queryKey is the key of a request's query in its context, because the client library sends only the parameters
// that it knows.
type queryKey struct{}

type association struct {
	Subject      string `json:"subject"`
	ResourceName string `json:"resourceName"`
}

// Subject implements bridge.Schemas. It keeps no answer, because its callers keep the schemas that they get with it.
func (r *Registry) Subject(ctx context.Context, part port.TopicPart) (port.RegistrySubject, error) {
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()
	found, err := r.associations(ctx, part)
	switch {
	case err != nil:
		return port.RegistrySubject{}, fmt.Errorf("get the association of topic %s: %w", part.Topic, err)
	case len(found) == 0:
		return port.RegistrySubject{Name: part.DefaultSubject()}, nil
	case len(found) > 1 || found[0].Subject == "":
		return port.RegistrySubject{}, fmt.Errorf("%w: the subject %w", port.ErrRegistryRefuses, refusal(fmt.Sprintf(
			"is unknown, because topic %s has %d associations for its %ss, and not one with a subject: keep only one",
			part.Topic, len(found), part.Name())))
	}
	return port.RegistrySubject{Name: found[0].Subject, IsAssociated: true}, nil
}

func (r *Registry) associations(ctx context.Context, part port.TopicPart) (found []association, err error) {
	var cluster string
	if r.kafkaID != nil {
		if cluster, err = r.kafkaID(ctx); err != nil {
			return nil, err
		}
	}
	path := "/associations/resources/" + url.PathEscape(cmp.Or(cluster, wildcard)) + "/" + url.PathEscape(part.Topic)
	ctx = context.WithValue(ctx, queryKey{}, "resourceType=topic&associationType="+part.Name())
	err = r.client.Do(ctx, http.MethodGet, path, nil, &found)
	answer, isAnswer := errors.AsType[*sr.ResponseError](err)
	if !isAnswer {
		isOfOtherTopic := func(a association) bool { return part.Topic == wildcard && a.ResourceName != wildcard }
		return slices.DeleteFunc(found, isOfOtherTopic), err
	}
	switch answer.StatusCode {
	case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return nil, nil // This registry has no associations at all.
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusUnprocessableEntity:
		return nil, fmt.Errorf("%w: %s answers %d: let the login, and any proxy, pass GET /associations/resources/",
			ErrLogin, answer.URL, answer.StatusCode)
	}
	return nil, refused(err)
}

// inContextOf returns the subject that a reference means. One without a context is in that of the referring subject.
func inContextOf(parent, subject string) string {
	const contextStart = ":."
	rest, hasContext := strings.CutPrefix(parent, contextStart)
	name, _, _ := strings.Cut(rest, ":")
	if !hasContext || name == "" || strings.HasPrefix(subject, contextStart) {
		return subject
	}
	return contextStart + name + ":" + subject
}
