package usertext

import (
	"regexp"
	"slices"
	"strings"
)

// negation matches a word that excludes something in another language of permissions. The word may be
// joined to what it excludes, as in !/bans/anna or NOT(/bans/anna).
var negation = regexp.MustCompile(`(?i)^(and|or|if|but|[&|(_-])*([!~^¬]|-(/|$)|(not|no|nor|unless|except|excluding|exclude|without|but|minus|deny)(\b|_))`)

// HasNegation reports whether a permission or rule tries to exclude something. Neither can, and the usual
// advice for a stray word, to remove it, would allow exactly what was meant to be excluded.
func HasNegation(text string) bool {
	return slices.ContainsFunc(strings.Fields(text), negation.MatchString)
}
