package config

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/typo"
)

// Unknown returns unknown variables that may be meant for Tidewire. If a known name is similar, it
// is added as a suggestion.
func Unknown() []string {
	var out []string
	for _, v := range unknownVariables() {
		if v.similar == "" {
			out = append(out, v.name)
		} else {
			out = append(out, v.name+" (did you mean "+v.similar+"?)")
		}
	}
	slices.Sort(out)
	return out
}

// Misspelt returns an error if the name of a variable is one typing error away from a known name.
// The setting that was meant is then missing, and it may be the one that requires tokens.
func Misspelt() error {
	var errs []error
	for _, v := range unknownVariables() {
		if typo.Single(strings.ToUpper(v.name), v.similar) {
			errs = append(errs, fmt.Errorf("%s would be ignored: rename it to %s, or remove it", v.name, v.similar))
		}
	}
	return errors.Join(errs...)
}

type unknownVariable struct {
	name    string
	similar string // a known name, or empty if none is similar
}

func unknownVariables() []unknownVariable {
	var out []unknownVariable
	all := variableFields()
	known := func(name string) bool { return slices.ContainsFunc(all, func(f field) bool { return f.Name == name }) }
	for _, kv := range os.Environ() {
		name, value, _ := strings.Cut(kv, "=")
		if value == "" || known(name) || strings.HasPrefix(name, prefix+"TEST_") || ofKubernetes(name, value) {
			continue
		}
		v := unknownVariable{name: name}
		if closest := closestVariables(name, all); len(closest) > 0 {
			v.similar = closest[0].Name
		}
		if strings.HasPrefix(name, prefix) || v.similar != "" {
			out = append(out, v)
		}
	}
	return out
}

// serviceLink matches variables of Kubernetes. It puts the addresses of each service into every
// container of the same namespace, as Docker's links did. For a service named tidewire they are
// TIDEWIRE_SERVICE_HOST, TIDEWIRE_SERVICE_PORT_HTTP, TIDEWIRE_PORT=tcp://10.0.0.1:8080 and
// TIDEWIRE_PORT_8080_TCP_ADDR.
var serviceLink = regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)$`)

func ofKubernetes(name, value string) bool {
	return serviceLink.MatchString(name) || strings.HasSuffix(name, "_PORT") && strings.Contains(value, "://")
}
