package config

import (
	"crypto/sha256"
	"encoding/hex"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/usertext"
)

// A comparison says what must be the same of a variable on all nodes.
type comparison int

const (
	byText  comparison = iota + 1
	byItems            // of a list, in any order
	// byPresence compares only whether it is set. That is for paths, which may differ, and for secrets, of
	// which even a hash would help to guess them.
	byPresence
)

// sharedVariables decide what clients get and may do. If they differ, that depends on a client's node.
var sharedVariables = map[string]comparison{
	"TIDEWIRE_KAFKA_TOPICS":         byItems,
	"TIDEWIRE_KAFKA_PUBLISH_TOPICS": byItems,
	"TIDEWIRE_KAFKA_FORMATS":        byText,
	"TIDEWIRE_KAFKA_GROUP_ID":       byText,
	"TIDEWIRE_KAFKA_PARTITIONER":    byText,
	"TIDEWIRE_SUBJECTS":             byItems,
	"TIDEWIRE_FIELDS":               byItems,
	"TIDEWIRE_STATE":                byItems,
	"TIDEWIRE_PRESENCE":             byText,
	"TIDEWIRE_SCHEMA_REGISTRY":      byPresence,
	"TIDEWIRE_SCHEMA_UNIONS":        byText,
	"TIDEWIRE_UNCOMPRESSED_TOPICS":  byItems,
	"TIDEWIRE_ALLOWED_ORIGINS":      byItems,
	"TIDEWIRE_AUTH":                 byText,
	"TIDEWIRE_AUTH_JWT_SECRET":      byPresence,
	"TIDEWIRE_AUTH_JWT_SECRET_2":    byPresence,
	"TIDEWIRE_AUTH_JWT_KEY_FILE":    byPresence,
	"TIDEWIRE_AUTH_JWKS_URL":        byText,
	"TIDEWIRE_AUTH_JWT_ALGORITHMS":  byItems,
	"TIDEWIRE_AUTH_JWT_ISSUER":      byText,
	"TIDEWIRE_AUTH_JWT_AUDIENCE":    byItems,
	"TIDEWIRE_AUTH_JWT_CLAIM":       byText,
	"TIDEWIRE_AUTH_MAX_LIFETIME":    byText,
	"TIDEWIRE_AUTH_WEBHOOK":         byPresence,
	"TIDEWIRE_USER_SUB":             byItems,
	"TIDEWIRE_USER_PUB":             byItems,
	"TIDEWIRE_MEMBER_SUB":           byItems,
	"TIDEWIRE_MEMBER_PUB":           byItems,
	"TIDEWIRE_ANONYMOUS_SUB":        byItems,
	"TIDEWIRE_ANONYMOUS_PUB":        byItems,
}

// shared returns Config.Shared. Nodes of different releases compare the digests, so the way to make them
// must not change.
func (e *env) shared() map[string]string {
	digests := make(map[string]string)
	for _, f := range variableFields() {
		how := sharedVariables[f.Name]
		if how == 0 {
			continue
		}
		value := printable(reflect.ValueOf(e).Elem().Field(f.index).String()) // an address may contain a password
		switch {
		case f.secret:
			value = strconv.FormatBool(e.secrets.by[f.Name].IsSet())
		case how == byPresence:
			value = strconv.FormatBool(value != "")
		case how == byItems:
			items := usertext.List(value)
			slices.Sort(items)
			value = strings.Join(slices.Compact(items), ",")
		}
		sum := sha256.Sum256([]byte(value))
		digests[f.Name] = hex.EncodeToString(sum[:8])
	}
	return digests
}
