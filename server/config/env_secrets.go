package config

import (
	"os"
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// A variable with the tag secret may be given directly. Or a variable with this suffix names a file
// that has the secret. The environment is visible to anyone who may inspect the process, and cannot
// change while it runs.
const fileSuffix = "_FILE"

// mask replaces a secret wherever one would be printed.
const mask = "********"

var (
	addressUser  = regexp.MustCompile(`://[^,]*@`)
	addressQuery = regexp.MustCompile(`[?#].*?(,[a-zA-Z][a-zA-Z0-9+.-]*://|$)`)
)

// printable returns a variable's value without the users and queries of addresses in it, because
// many services expect a password or key there.
func printable(value string) string {
	if !strings.Contains(value, "://") {
		return value
	}
	return addressUser.ReplaceAllString(addressQuery.ReplaceAllString(value, "?…$1"), "://")
}

// secrets are the values of the secret variables, by the name without _FILE.
type secrets struct {
	by  map[string]secret.Secret
	log *atomic.Pointer[zerolog.Logger] // points to nil until there is a logger
	// odd: variables whose secrets have a line end, spaces or quotes around them, and what it is.
	odd [][2]string
}

// readSecrets reads the secret variables and their files. So a wrong path prevents the start, with
// the variable's name in the error.
func (e *env) readSecrets(p *problems) {
	e.secrets = secrets{by: map[string]secret.Secret{}, log: new(atomic.Pointer[zerolog.Logger])}
	for _, f := range variableFields() {
		if !f.secret {
			continue
		}
		from, s := e.readSecret(f, p)
		e.secrets.by[f.Name] = s
		// Decoded bytes may begin and end with anything.
		if odd := usertext.Suspicious(s.Value()); odd != "" && !e.isBase64(f.Name) {
			e.secrets.odd = append(e.secrets.odd, [2]string{from, odd})
		}
	}
}

// readSecret returns one secret, and the name of the variable that it came from.
func (e *env) readSecret(f field, p *problems) (from string, s secret.Secret) {
	value, name := e.at(f).value, f.Name+fileSuffix
	if !f.exact {
		value = usertext.Secret(value)
	}
	path := os.Getenv(name)
	switch {
	case path == "" && value != "" && e.isBase64(f.Name):
		decoded, err := secret.DecodeBase64(value)
		if err != nil {
			p.add(f.Name, mask, "%v%s", err, e.decodingNote(f.Name))
		}
		return f.Name, secret.Of(decoded)
	case path == "":
		return f.Name, secret.Of(value)
	case value != "":
		p.add(name, path, "%s is given too: want one of them", f.Name)
	}
	s, err := secret.File{
		Path: path, Exact: f.exact, Base64: e.isBase64(f.Name), Least: e.minSecretBytes(f.Name),
		Report: e.secrets.report(name), Odd: e.secrets.reportOdd(name),
	}.Secret()
	if err != nil {
		p.add(name, path, "want a file that holds the secret: %v%s", err, e.decodingNote(f.Name))
	}
	return name, s
}

// isBase64 reports whether the secret of this name must be decoded.
func (e *env) isBase64(name string) bool {
	is, _ := secret.IsBase64(e.AuthJWTEncoding.value) // parseAuth reports a wrong value.
	return is && (name == e.AuthJWTSecret.name || name == e.AuthJWTSecret2.name)
}

// decodingNote ends an error about a secret, which would be puzzling to somebody who looks at the encoded text.
func (e *env) decodingNote(name string) string {
	if !e.isBase64(name) {
		return ""
	}
	return " (it is decoded because of " + e.AuthJWTEncoding.name + ")"
}

// minSecretBytes returns the minimum length of a secret, or 0. A shorter secret prevents the start. If a
// file is truncated while a node runs, the old value stays.
func (e *env) minSecretBytes(name string) int {
	switch name {
	case e.AdminToken.name, e.AdminReadToken.name:
		return minAdminToken
	case e.AuthJWTSecret.name, e.AuthJWTSecret2.name:
		return jwtauth.MinSecret
	}
	return 0
}

// logSuspiciousSecrets warns about secrets that may have a line end, spaces or quotes by mistake.
func (e *env) logSuspiciousSecrets(log *zerolog.Logger) {
	for _, s := range e.secrets.odd {
		log.Warn().Str("variable", s[0]).Str("has", s[1]).Msg(oddSecret)
	}
}

const oddSecret = "the secret is used with the characters around it: remove them if they are not part of it"

// reportOdd returns a function that warns of the same when a secret's file has changed.
func (s *secrets) reportOdd(name string) func(string) {
	return func(odd string) {
		if log := s.log.Load(); log != nil {
			log.Warn().Str("variable", name).Str("has", odd).Msg(oddSecret)
		}
	}
}

// report returns a function that logs what happens to a secret's file.
func (s *secrets) report(name string) func(error) {
	return func(err error) {
		log := s.log.Load()
		switch {
		case log == nil: // still starting: the file has just been read
		case err != nil:
			log.Warn().Err(err).Str("variable", name).Msg("cannot use the secret's file: the old value stays in use")
		default:
			log.Info().Str("variable", name).Msg("loaded the secret's file again")
		}
	}
}

// secret returns the value of a secret variable, which may come from its file.
func (e *env) secret(s setting) secret.Secret { return e.secrets.by[s.name] }

// masked returns a secret variable with the mask as its value if it or its file is given, and otherwise without a value.
func (e *env) masked(s setting) setting {
	s.value = ""
	if e.secret(s).IsSet() {
		s.value = mask
	}
	return s
}
