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

// serverPhrases consist of connection words, but name what only a server has: its own certificate, a CA for its clients,
// and the key that verifies tokens.
var serverPhrases = strings.Fields("CLIENT_CA SERVER_CERT SERVER_KEY ADMIN_CERT TLS_CERT_PEM TLS_KEY_PEM JWT_KEY PUBLIC_KEY")

// isOfAnApp reports whether a name describes an app's connection, instead of standing for the known one. Such a name has
// only connection words, and not just those of the known name. Any other word, a misspelt one too, leaves it suspect.
// Both names are without their prefix.
func isOfAnApp(given, known string) bool {
	words := wordsWithout(formWords, given)
	phrase := "_" + strings.Join(words, "_") + "_"
	if slices.ContainsFunc(serverPhrases, func(p string) bool { return strings.Contains(phrase, "_"+p+"_") }) {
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
