// Package userid says which JSON values identify a user, so that tokens, revocations and tidectl agree on it.
package userid

import (
	"encoding/json"
	"strings"
)

// DefaultClaim names a token's user unless a setting names another claim.
const DefaultClaim = "sub"

// Of returns the id in a value whose numbers were decoded as json.Number: a string, or the digits of an integer.
// A number with a fraction or an exponent is no id, because its issuer may have rounded several ids to it.
func Of(value any) (id string, ok bool) {
	if number, is := value.(json.Number); is && !strings.ContainsAny(number.String(), ".eE") {
		return number.String(), true
	}
	id, ok = value.(string)
	return id, ok
}
