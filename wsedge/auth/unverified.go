package auth

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/userid"
)

// Unverified has the claims that a token itself calls unverified, as with "email_verified": false
// (OpenID Connect Core, section 5.1). Users type such values into their profiles, so they may be
// somebody else's. The zero value has none.
type Unverified struct {
	names []string // as Claim takes them
	// contacts are the values of unverified addresses and telephone numbers. Providers copy them into
	// claims that have no flag, such as preferred_username.
	contacts []string
}

// FindUnverified reads the flags of a token.
func FindUnverified(claims map[string]any) Unverified {
	var u Unverified
	u.find("", claims)
	return u
}

// Has reports whether the claim with this name and value is unverified, or a copy of such a claim.
func (u Unverified) Has(name, value string) bool {
	isWithin := func(outer string) bool { return name == outer || strings.HasPrefix(name, outer+".") }
	isCopy := func(contact string) bool { return strings.EqualFold(contact, value) }
	return slices.ContainsFunc(u.names, isWithin) || slices.ContainsFunc(u.contacts, isCopy)
}

// find reads an object whose claims' names begin with prefix. A flag speaks only of its own object:
// Supabase leaves false in user_metadata after it has verified the claim outside.
func (u *Unverified) find(prefix string, object map[string]any) {
	denied := map[string]bool{}
	for name, value := range object {
		if inner, ok := value.(map[string]any); ok && len(prefix)+len(name) < maxPath {
			u.find(prefix+name+".", inner)
		} else if isNo(value) {
			for _, about := range flagged(stem(name)) {
				denied[about] = true
			}
		}
	}
	// A flag without a claim's name is about the contact beside it, as in {"address": "…", "verified": false}.
	// If that has a flag of its own, it is about something else, such as the account.
	if denied[""] {
		for _, about := range []string{"email", "phone", "address", "number", "value"} {
			denied[about] = denied[about] || !isAffirmed(object, about)
		}
	}
	if len(denied) == 0 {
		return
	}
	for name, value := range object {
		about := stem(name)
		if !denied[about] {
			continue
		}
		u.names = append(u.names, prefix+name)
		if text, _ := userid.Of(value); text != "" && prefix == "" && (about == "email" || about == "phone") {
			u.contacts = append(u.contacts, text)
		}
	}
}

// isAffirmed reports whether an object calls its claims with this stem verified.
func isAffirmed(object map[string]any, about string) bool {
	for name, value := range object {
		if (value == true || value == "true") && slices.Contains(flagged(stem(name)), about) {
			return true
		}
	}
	return false
}

var (
	separators = strings.NewReplacer("_", "", "-", "")
	synonyms   = strings.NewReplacer("emailaddress", "email", "phonenumber", "phone")
)

// stem returns what all spellings of a name share: phone for phone_number, phoneNumber, custom:phone
// and https://example.com/phone.
func stem(name string) string {
	name = name[strings.LastIndexAny(name, "/:")+1:]
	return synonyms.Replace(separators.Replace(strings.ToLower(name)))
}

// flagged returns the stems of the claims of which a claim with this stem says whether they are verified.
func flagged(flag string) []string {
	if flag == "xmsedov" { // Entra ID: "email domain owner verified"
		return []string{"email"}
	}
	for _, word := range []string{"verified", "confirmed"} {
		before, after, found := strings.Cut(flag, word)
		if !found || strings.HasSuffix(before, "un") {
			continue
		}
		return []string{strings.TrimPrefix(before, "is") + after, before + after}
	}
	return nil
}

// isNo reports whether a flag's value denies. Some providers have only text, or lists of it.
func isNo(value any) bool {
	switch v := value.(type) {
	case nil:
		return true
	case bool:
		return !v
	case json.Number:
		return v == "0"
	case string:
		return v == "" || v == "0" || strings.EqualFold(v, "false") || strings.EqualFold(v, "no")
	case []any:
		return len(v) == 1 && isNo(v[0])
	}
	return false
}
