// Package hints recognises common mistakes in requests, and says what to write instead. Its functions are pure, and
// return a sentence for a warning or an error, or an empty string.
package hints

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/typo"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// maxQuoted is how many bytes of a client's text a sentence repeats. A longer name is not compared with any other.
const maxQuoted = 60

// synonyms has the normalized names that other brokers and APIs use for the fields of ops and the parameters of URLs.
var synonyms = map[string][]string{
	"op":          {"type", "action", "event", "cmd", "command", "method", "operation"},
	"id":          {"requestid", "reqid", "ref"},
	"subject":     {"topic", "topics", "channel", "channels", "destination", "stream", "room", "pattern", "path", "sub", "subscribe"},
	"data":        {"value", "val", "payload", "body", "message", "msg", "content", "json", "record"},
	"b64":         {"base64", "bytes", "binary"},
	"token":       {"jwt", "accesstoken", "authorization", "auth", "bearer", "apikey"},
	"mid":         {"messageid", "msgid", "idempotencykey"},
	"filter":      {"where", "query", "selector", "q"},
	"history":     {"count", "rewind", "replay", "tail", "n"},
	"limit":       {"history", "last", "count", "max", "size", "pagesize", "n"},
	"state":       {"snapshot", "initial", "current"},
	"since":       {"from", "start", "starttime", "fromtime"},
	"order":       {"sort", "orderby", "sortby"},
	"after":       {"next", "cursor", "page"},
	"resume":      {"at", "pos", "position", "vector"},
	"conflate_ms": {"throttle", "throttlems", "interval"},
}

var separators = strings.NewReplacer("_", "", "-", "", " ", "")

func normalize(name string) string { return strings.ToLower(separators.Replace(name)) }

// Meant returns the known name that an unknown one is a misspelling or a synonym of, or an empty string.
func Meant(name string, known ...string) string {
	if len(name) > maxQuoted {
		return ""
	}
	name = normalize(name)
	for _, k := range known {
		if name == normalize(k) || slices.Contains(synonyms[k], name) {
			return k
		}
	}
	for _, k := range known {
		if len(k) > 2 && typo.Single(name, normalize(k)) || len(k) > 5 && typo.Near(name, normalize(k), 2) {
			return k
		}
	}
	return ""
}

// Instead says what to write in place of a name that is not among the known ones. It is empty if the name resembles
// nothing.
func Instead(name string, known []string) string {
	if len(name) > maxQuoted {
		return ""
	}
	switch normalize(name) {
	case "key", "keys":
		return "put the key into the subject, as in /topic/key"
	case "partition", "partitions":
		return "leave it out, because the key in the subject selects the partition"
	case "group", "groupid", "consumergroup":
		return "leave it out, because there are no consumer groups, and each subscriber gets every record"
	case "offset", "offsets":
		return `clients cannot use Kafka's offsets. To start with older records, subscribe with history, since or state. To continue a subscription, ` +
			`send "resume" with the at of its subbed, in which each partition has the pos of its last record; for an event stream, send Last-Event-ID`
	case "frombeginning", "earliest", "autooffsetreset", "auto.offset.reset":
		return "to start with older records, subscribe with history, since or state"
	}
	meant := Meant(name, known...)
	switch {
	case meant == "subject":
		return `write "subject", with a value such as /topic/key`
	case meant != "":
		return `write "` + meant + `"`
	case Meant(name, "token") != "":
		return `send the token in the header "Authorization: Bearer TOKEN", or on a WebSocket with {"op":"auth","token":"TOKEN"}`
	}
	return ""
}

// Quote returns the beginning of a client's text in quotes.
func Quote(text string) string { return `"` + shorten(text) + `"` }

func shorten(text string) string { return limits.Shorten(text, maxQuoted) }
