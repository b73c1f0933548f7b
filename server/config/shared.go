package config

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/usertext"
)

// A comparison says what must be the same of a variable on all nodes. The variables with the tag shared decide
// what clients get and may do. If they differ, that depends on a client's node.
type comparison string

const (
	byText  comparison = "text"
	byItems comparison = "items" // of a list, in any order
	// byPresence compares only whether it is set. That is for paths, which may differ, and for secrets, of
	// which even a hash would help to guess them.
	byPresence comparison = "presence"
)

// anyAudienceDigest is the name in Config.Shared that tells whether the node accepts every audience.
const anyAudienceDigest = "TIDEWIRE_AUTH_JWT_AUDIENCE=*"

// shared returns Config.Shared. Nodes of different releases compare the digests, so the way to make them
// must not change.
func (e *env) shared(isEdge bool) map[string]string {
	digests := make(map[string]string)
	for _, f := range variableFields() {
		if f.shared == "" {
			continue
		}
		value := printable(e.at(f).value) // an address may contain a password
		switch {
		case f.secret:
			value = strconv.FormatBool(e.secrets.by[f.Name].IsSet())
		case f.Name == e.Auth.name && value == "":
			value = "none" // Clients need no token in either case.
		case (f.Name == e.AuthJWTIssuer.name || f.Name == e.AuthJWTAudience.name) && value == anyValue:
			value = "" // Earlier releases do not check the claim in either case.
		case f.shared == byPresence:
			value = strconv.FormatBool(value != "")
		case f.shared == byItems:
			items := usertext.List(value)
			slices.Sort(items)
			value = strings.Join(slices.Compact(items), ",")
		case f.shared != byText:
			panic("the tag of " + f.Name + " has an unknown comparison: " + string(f.shared))
		}
		sum := sha256.Sum256([]byte(value))
		digests[f.Name] = hex.EncodeToString(sum[:8])
	}
	// A node without an audience refuses tokens that one with * accepts. That has a digest of its own, which earlier
	// releases lack, so that a rolling upgrade reports no difference.
	digests[anyAudienceDigest] = strconv.FormatBool(slices.Contains(e.AuthJWTAudience.list(), anyValue))
	if isEdge { // An edge joins no consumer group, and is told to leave the variable out.
		delete(digests, e.KafkaGroupID.name)
	}
	return digests
}
