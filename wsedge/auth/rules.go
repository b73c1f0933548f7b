package auth

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// A Rule gives a permission for as long as certain keys exist in tables:
//
//	/thread/{ticket}/* if /team-of/{ticket}/{team}/* /members/${sub}/{team}
//
// The part before the word if is the target, and the others are conditions. Names such as {ticket} are
// variables. The subject that a client requests binds those of the target. From left to right, each condition
// may introduce one new name, which is bound to the values that its table has in that segment.
// A Rule never changes.
type Rule struct {
	text       string
	target     template
	conditions []template
	names      int // names counts the distinct names in the rule.
}

// Limits of rules.
const (
	MaxRules      = 64 // A node may have this many rules to subscribe, and as many to publish.
	maxConditions = 3
	maxNames      = 8
)

// A template is a rule's target or one of its conditions: a subject or pattern whose segments may be placeholders.
type template struct {
	text     string
	topic    string
	segments []templateSegment // The final * of a pattern is not among them.
	prefix   bool              // The template is a pattern, which ends with /*.
	// escaped counts the final segments of a condition that match the columns of a database row's key, in which ~0 and
	// ~1 are escape sequences (escapes.go). It is 0 if the table's keys have no escapes.
	escaped int
}

// A templateSegment is a claim such as ${sub}, a name such as {team}, or else literal bytes.
type templateSegment struct {
	fixed []byte
	claim string
	name  string
	index int // index is the name's number within its rule.
}

// RuleExample is a rule that error messages can show.
const RuleExample = "/queue/{team}/* if /members/${sub}/{team}"

var (
	namePattern  = regexp.MustCompile(`^\{([A-Za-z_][A-Za-z0-9_-]*)\}$`)
	claimPattern = regexp.MustCompile(`^\$\{([^{}]+)\}$`)
	// foreignPlaceholder matches a placeholder or wildcard as other programs write it.
	foreignPlaceholder = regexp.MustCompile(`^(:\w+|<.+>|\*+|\+|#|>)$`)
)

// ParseRule parses a rule. An error says how to correct it.
func ParseRule(text string) (*Rule, error) {
	words := strings.Fields(text)
	if !utf8.ValidString(text) || strings.ContainsRune(text, utf8.RuneError) {
		return nil, errors.New("it is not valid UTF-8")
	}
	if err := checkWords(words); err != nil {
		return nil, err
	}
	r := &Rule{text: strings.Join(words, " ")}
	var err error
	if r.target, err = parseTemplate(words[0]); err != nil {
		return nil, fmt.Errorf("%s: %w", words[0], err)
	}
	for _, word := range words[2:] {
		condition, err := parseTemplate(word)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", word, err)
		}
		if len(condition.segments) == 0 {
			return nil, fmt.Errorf("%s: a condition needs a key, or the beginning of one", word)
		}
		r.conditions = append(r.conditions, condition)
	}
	if err := r.numberNames(); err != nil {
		return nil, err
	}
	return r, nil
}

// spaceInBraces matches a claim or name with a space, which splits it into two words.
var spaceInBraces = regexp.MustCompile(`\{[^{}/]* [^{}/]*\}`)

// checkWords refuses a rule that is not a target, the word if, and conditions. Operators follow the advice
// of an error literally, so none may lead to a rule that allows more than they have written. That is why
// a word that may be a negation is reported before all words that can simply be removed.
func checkWords(words []string) error {
	text := strings.Join(words, " ")
	switch {
	case usertext.HasNegation(text):
		return errors.New("rules have no negation, and without it this rule would allow exactly those whom it should exclude: " + banAdvice)
	case spaceInBraces.MatchString(text):
		return errors.New("want no spaces between braces, as in ${sub} and {team}")
	case len(words) < 3 || words[1] != "if":
		return errors.New("want a subject or pattern, the word if, and the key that must exist; a comma ends a rule, and spaces separate its conditions")
	}
	conditions := words[2:]
	for _, word := range conditions {
		if !strings.HasPrefix(word, "/") && !isAnd(word) && !isOr(word) && word != "if" {
			return fmt.Errorf("%s: a condition must begin with a slash, and allows if its key exists. If it is meant to exclude users, %s", word, banAdvice)
		}
	}
	secondIf := slices.Index(conditions, "if")
	switch {
	case slices.ContainsFunc(conditions, isOr):
		return errors.New("a rule has no alternatives: write a second rule after a comma, and give each rule all the conditions that it needs")
	case slices.ContainsFunc(conditions, isAnd), secondIf == 0, secondIf == 1:
		return errors.New("all conditions must hold, so write if once, and only spaces between them")
	case secondIf >= 0:
		return errors.New("want a comma between two rules, and if once in each")
	case len(conditions) > maxConditions:
		return fmt.Errorf("want at most %d conditions: let your backend combine two tables into one, because a second rule would allow more, not less", maxConditions)
	}
	return nil
}

// banAdvice says how to exclude users without a negation.
const banAdvice = "give the member's row a status, and let the rule require the status active (see Bans in docs/rules.md)"

func isAnd(word string) bool {
	return slices.Contains([]string{"and", "&&", "&"}, strings.ToLower(word))
}

func isOr(word string) bool {
	return slices.Contains([]string{"or", "||", "|"}, strings.ToLower(word))
}

func parseTemplate(text string) (template, error) {
	t := template{text: text}
	if !strings.HasPrefix(text, "/") {
		return t, errors.New("a subject must begin with a slash")
	}
	topic, key, hasKey := strings.Cut(text[1:], "/")
	if _, err := subject.Parse("/" + topic); err != nil {
		return t, err
	}
	t.topic = topic
	if !hasKey {
		return t, nil
	}
	segments := splitSegments(key)
	if segments[len(segments)-1] == "*" {
		t.prefix = true
		segments = segments[:len(segments)-1]
	}
	for _, segment := range segments {
		s, err := parseSegment(segment)
		if err != nil {
			return t, err
		}
		t.segments = append(t.segments, s)
	}
	return t, nil
}

// splitSegments splits at slashes, except at those between braces, because the names of Auth0's claims are URLs.
func splitSegments(key string) (segments []string) {
	start, inside := 0, false
	for i := range len(key) {
		switch c := key[i]; {
		case c == '{', c == '}':
			inside = c == '{'
		case c == '/' && !inside:
			segments = append(segments, key[start:i])
			start = i + 1
		}
	}
	return append(segments, key[start:])
}

func parseSegment(text string) (templateSegment, error) {
	if m := namePattern.FindStringSubmatch(text); m != nil {
		return templateSegment{name: m[1]}, nil
	}
	switch m := claimPattern.FindStringSubmatch(text); {
	case m != nil && countMarks(m[1]) > 0:
		return templateSegment{}, errors.New("a rule takes no array from the token: put the groups of users into a table, and look there with another condition")
	case m != nil:
		return templateSegment{claim: m[1]}, nil
	case text == "":
		return templateSegment{}, errors.New("a segment is empty: if a shell has replaced ${…}, use single quotes; in a Compose file write $${…}")
	case strings.ContainsAny(text, "${}"), foreignPlaceholder.MatchString(text):
		return templateSegment{}, fmt.Errorf("%s: a claim is written ${sub} and a name {team}, each as a whole segment, and the only wildcard is /* at the end, which matches every key that begins with the segments before it", text)
	}
	s, err := subject.Parse("/topic/" + text)
	return templateSegment{fixed: s.Key}, err
}

// numberNames numbers the names, and checks that each can be bound. It rejects a name that occurs in only one
// template: that is probably a typing error, and the rule would then allow far more than was meant.
func (r *Rule) numberNames() error {
	var names []string
	var firstIn []int // firstIn has for each name the first template that uses it, where 0 is the target.
	isShared := make(map[string]bool)
	templates := []*template{&r.target}
	for i := range r.conditions {
		templates = append(templates, &r.conditions[i])
	}
	for at, t := range templates {
		for i := range t.segments {
			s := &t.segments[i]
			if s.name == "" {
				continue
			}
			if s.index = slices.Index(names, s.name); s.index >= 0 {
				isShared[s.name] = isShared[s.name] || firstIn[s.index] < at
				continue
			}
			if at > 0 && i < len(t.segments)-1 {
				return fmt.Errorf("%s: {%s} has no value yet, and only the last segment of a condition can give it one: check its spelling, or the order of the conditions. A claim of the token is written ${%[2]s}", t.text, s.name)
			}
			s.index = len(names)
			names = append(names, s.name)
			firstIn = append(firstIn, at)
		}
	}
	for _, name := range names {
		if !isShared[name] {
			return fmt.Errorf("nothing restricts {%s}, because no later condition has it: check its spelling, or add the condition that restricts it. A claim of the token is written ${%[1]s}", name)
		}
	}
	if r.names = len(names); r.names > maxNames {
		return fmt.Errorf("want at most %d names", maxNames)
	}
	return nil
}

// String returns the rule's text.
func (r *Rule) String() string { return r.text }

// Target returns the text of the subjects that the rule allows, and their topic.
func (r *Rule) Target() (text, topic string) { return r.target.text, r.target.topic }

// Conditions returns the texts of the conditions.
func (r *Rule) Conditions() (texts []string) {
	for _, c := range r.conditions {
		texts = append(texts, c.text)
	}
	return texts
}

// Rules are the rules of a node. They never change.
type Rules struct {
	Sub, Pub []*Rule
	claims   []string // claims has the sorted names of all claims that the rules use.
	tables   []string // tables has the sorted names of all permission tables.
}

// NewRules returns nil if there are no rules.
func NewRules(sub, pub []*Rule) *Rules {
	if len(sub)+len(pub) == 0 {
		return nil
	}
	rules := &Rules{Sub: sub, Pub: pub}
	for _, r := range slices.Concat(sub, pub) {
		for _, c := range r.conditions {
			rules.tables = append(rules.tables, c.topic)
		}
		for _, t := range append([]template{r.target}, r.conditions...) {
			for _, s := range t.segments {
				if s.claim != "" {
					rules.claims = append(rules.claims, s.claim)
				}
			}
		}
	}
	for _, list := range []*[]string{&rules.claims, &rules.tables} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	return rules
}

// Claims returns the names of the claims that the rules use. rules may be nil.
func (rules *Rules) Claims() []string {
	if rules == nil {
		return nil
	}
	return slices.Clone(rules.claims)
}

// Tables returns the topics and mappings that conditions look at. rules may be nil.
func (rules *Rules) Tables() []string {
	if rules == nil {
		return nil
	}
	return slices.Clone(rules.tables)
}
