package config

import (
	"slices"
	"strings"
	"unicode"

	"github.com/tidewire/tidewire/internal/typo"
)

// This file finds the variables that an unknown name may stand for.

var (
	addressWords = []string{"URL", "URI", "ENDPOINT", "ADDR", "ADDRESS"}
	formWords    = []string{"FILE", "PATH", "LIST", "MODE", "TYPE", "ENABLE", "ENABLED"}
	// fillerWords only describe a value, so people add or omit them freely.
	fillerWords = slices.Concat(addressWords, formWords)
	// synonyms has the words that other programs use for ours.
	synonyms = map[string]string{
		"SSL": "TLS", "HTTPS": "TLS", "CERTIFICATE": "CERT", "CRT": "CERT", "AUTHENTICATION": "AUTH", "AUTHORIZATION": "AUTH",
		"AUD": "AUDIENCE", "ISS": "ISSUER", "ALG": "ALGORITHMS", "HOOK": "WEBHOOK", "COLUMNS": "FIELDS",
	}
	// distinctWords identify a setting without the rest of its name. Others, such as VERSION, are common in deployment scripts.
	distinctWords = []string{"WEBHOOK", "ISSUER", "AUDIENCE", "ALGORITHMS", "JWKS", "UNCOMPRESSED"}
)

// closestVariables returns the variables that are most similar to an unknown name, or none if none is similar.
func closestVariables(name string, all []field) (closest []field) {
	given, ok := afterPrefix(strings.ToUpper(name))
	if !ok {
		return nil
	}
	least := 0
	for _, f := range all {
		known, isOurs := strings.CutPrefix(f.Name, prefix)
		distance, isSimilar := nameDistance(given, known)
		switch {
		case !isOurs || !isSimilar || isOfAnApp(given, known):
		case closest == nil || distance < least:
			closest, least = []field{f}, distance
		case distance == least:
			closest = append(closest, f)
		}
	}
	return closest
}

// afterPrefix returns the rest of a name whose prefix is ours, or one typing error from it. Two errors make the
// names of other programs, such as LIVEWIRE, whose variables must not prevent the start.
func afterPrefix(name string) (rest string, ok bool) {
	product := strings.TrimSuffix(prefix, "_")
	name = strings.TrimPrefix(name, "EXPORT ") // Not every reader of a file of variables knows the shell's keyword.
	for i, r := range name {
		if isSeparator(r) && typo.Single(name[:i], product) {
			return name[i:], true
		}
	}
	return strings.CutPrefix(name, product)
}

func isSeparator(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }

func withoutSeparators(name string) string {
	return strings.Join(strings.FieldsFunc(name, isSeparator), "")
}

// wordsWithout returns the words of a name that are not ignored, with ours instead of their synonyms.
func wordsWithout(ignored []string, name string) (words []string) {
	for word := range strings.FieldsFuncSeq(name, isSeparator) {
		if synonyms[word] != "" {
			word = synonyms[word]
		}
		if !slices.Contains(ignored, word) {
			words = append(words, word)
		}
	}
	return words
}

// nameDistance compares two names without their prefix. The distance only serves to rank the similar ones.
func nameDistance(given, known string) (distance int, isSimilar bool) {
	// Two changed letters make another word of a short name, such as PATH of AUTH.
	const longName = 6
	a, b := withoutSeparators(given), withoutSeparators(known)
	givenWords, knownWords := wordsWithout(fillerWords, given), wordsWithout(fillerWords, known)
	switch {
	case a == b:
		return 0, true
	case typo.Single(a, b):
		return 1, true
	case typo.Single(strings.Join(givenWords, ""), strings.Join(knownWords, "")):
		return 2, true
	case len(b) >= longName && (typo.Near(a, b, 2) || typo.Single(a+"S", b)):
		return 3, true
	}
	var shared []string
	for _, word := range knownWords {
		allowsTypo := len(word) >= longName || len(givenWords) == len(knownWords)
		if slices.ContainsFunc(givenWords, func(w string) bool { return w == word || allowsTypo && typo.Single(w, word) }) {
			shared = append(shared, word)
		}
	}
	extra, missing := max(0, len(givenWords)-len(shared)), len(knownWords)-len(shared)
	switch {
	case len(shared) == 0, extra > 0 && missing > 0, extra+missing > 2:
		return 0, false
	case missing > 0 && len(shared) == 1 && !slices.Contains(distinctWords, shared[0]):
		return 0, false
	}
	// Among names that differ by as many words, the one that shares more is closer.
	return 10*(1+extra+missing) - len(shared), true
}
