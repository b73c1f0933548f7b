package config

import (
	"slices"
	"strings"
)

// A node often shares its environment with an app or a proxy, whose variables begin with TIDEWIRE_ too. Spelling alone
// cannot tell them from mistakes: HOST is as close to HOSTS as FIELD is to FIELDS. So this file looks at what the words mean.

// connectionWords say where a server is, how to reach it, and how to log in.
var connectionWords = slices.Concat(addressWords, strings.Fields(`
	HOST HOSTS HOSTNAME DOMAIN ORIGIN IP PORT SERVER SERVICE NODE NAME BASE PUBLIC INTERNAL EXTERNAL PROXY API APP ADMIN
	WS WSS WEBSOCKET SSE HTTP SCHEME PROTOCOL COMPRESSION TIMEOUT
	TLS CERT KEY CA CLIENT PEM BUNDLE PIN FINGERPRINT VERIFY SKIP INSECURE
	AUTH OAUTH JWT TOKEN BEARER BASIC ACCESS REFRESH HEADER COOKIE ID USER USERNAME PASS PASSWORD CREDENTIALS`))

// isOfAnApp reports whether a name describes an app's connection, instead of standing for the known one. Such a name has
// only connection words, and not just those of the known name. Any other word, a misspelt one too, leaves it suspect.
// Both names are without their prefix.
func isOfAnApp(given, known string) bool {
	words := wordsWithout(formWords, given)
	// An app has a CA and a client certificate, but only a server has a CA for its clients.
	if strings.Contains(strings.Join(words, "_")+"_", "CLIENT_CA_") {
		return false
	}
	for _, word := range words {
		if !slices.Contains(connectionWords, word) {
			return false
		}
	}
	knownWords := wordsWithout(formWords, known)
	slices.Sort(words)
	slices.Sort(knownWords)
	return !slices.Equal(words, knownWords)
}
