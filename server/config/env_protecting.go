package config

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/typo"
)

// A variable protects data if, without it, more people can read or change data, or can do so unrecorded. A mistake in
// such a variable has no symptom, so it prevents the start. Variables that grant something fail closed by themselves.

// checkProtectingNames refuses unknown variables that may stand for a protecting one which is not set. It prints no
// value, because that may be a secret.
func checkProtectingNames(p *problems) {
	for _, v := range unknownVariables() {
		var meant []string
		candidates := slices.DeleteFunc(variableFields(), func(f field) bool {
			// TIDEWIRE_SCHEMA_FIELDS is closest to this variable, but whoever writes it wants to hide fields.
			return f.Name == prefix+"SCHEMA_FILES" && strings.Contains(strings.ToUpper(v.name), "FIELD")
		})
		for _, f := range closestVariables(v.name, candidates) {
			protects := f.protects == "true" || strings.EqualFold(f.protects, os.Getenv(v.name))
			if protects && !f.isGiven() {
				meant = append(meant, f.Name)
			}
		}
		if len(meant) > 0 {
			*p = append(*p, fmt.Errorf("%s would be ignored, and leave data unprotected: rename it to %s, or remove it", v.name, strings.Join(meant, " or ")))
		}
	}
}

// tokenKeys are the variables with keys for tokens. One of them protects the node, and each further one only admits more
// tokens. So a backend may keep its own key, such as TIDEWIRE_JWT_SECRET, in the same environment.
var tokenKeys = []string{prefix + "AUTH_JWT_SECRET", prefix + "AUTH_JWT_SECRET_FILE", prefix + "AUTH_JWT_KEY_FILE", prefix + "AUTH_JWKS_URL"}

// isGiven reports whether the environment has a value for the variable. A secret and its file count as one, and so do
// the keys for tokens.
func (f field) isGiven() bool {
	switch {
	case slices.Contains(tokenKeys, f.Name):
		return slices.ContainsFunc(tokenKeys, func(name string) bool { return os.Getenv(name) != "" })
	case os.Getenv(f.Name) != "":
		return true
	case f.index < 0:
		return os.Getenv(strings.TrimSuffix(f.Name, fileSuffix)) != ""
	}
	return f.secret && os.Getenv(f.Name+fileSuffix) != ""
}

// checkProtectingValues refuses values that are well-formed, but would not protect what they are meant to.
func (e *env) checkProtectingValues(c *Config, p *problems) {
	for _, s := range []setting{e.Fields, e.AuthJWTAudience, e.AuthJWTAlgorithms, e.Hosts, e.ClusterTLSNames, e.ACMEDomains} {
		if s.isSet() && len(s.list()) == 0 { // This remains of "$A,$B" if neither is set.
			p.refuse(s, "the list has no entry, so it would restrict nothing: fill it, or remove the variable")
		}
	}
	served := c.Topics.Names()
	for _, m := range c.Mappings {
		served = append(served, m.Name)
	}
	for _, name := range c.Uncompressed.Names() {
		i := slices.IndexFunc(served, func(topic string) bool {
			return !c.NeverCompressed(topic) && typo.Single(strings.ToLower(name), strings.ToLower(topic))
		})
		if i >= 0 && !c.isReadable(name) {
			p.add(e.Uncompressed.name, name, "clients can read no such topic, and %s would be compressed: correct the name, or remove it", served[i])
		}
	}
}

var variableReference = regexp.MustCompile(`^\$(\{\w+\}|\(.+\)|[A-Z_]+)$`)

// unexpandedSecrets finds secrets that consist of a reference, which systemd, Docker and Kubernetes may pass on as text.
func (s *misconfigurations) unexpandedSecrets(e *env) {
	for _, f := range variableFields() {
		if f.secret && variableReference.MatchString(e.secrets.by[f.Name].Value()) {
			s.add(f.Name, "Write the secret itself, or name its file in "+f.Name+fileSuffix,
				"the secret is the text of a variable or command that nothing has expanded, so it is easy to guess")
		}
	}
}
