package auth_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// tables has keys as subjects. The value says whether a key is certain. The table "down" is not known.
type tables map[string]bool

func (ts tables) Keys(topic string, key []byte, prefix bool, most int, visit func([]byte, bool) bool) (seen int, err error) {
	if topic == "down" {
		return 0, errors.New("it is down")
	}
	texts := []string{"/" + topic + "/" + string(key)}
	if prefix {
		texts = slices.Sorted(maps.Keys(ts))
	}
	for _, text := range texts {
		found, ok := strings.CutPrefix(text, "/"+topic+"/")
		if _, exists := ts[text]; !ok || !exists || !strings.HasPrefix(found, string(key)) {
			continue
		}
		seen++
		if seen > most || !visit([]byte(found), ts[text]) {
			break
		}
	}
	return seen, nil
}

func memberOf(t testing.TB, claims map[string]any, texts ...string) auth.Member {
	t.Helper()
	var rules []*auth.Rule
	for _, text := range texts {
		r, err := auth.ParseRule(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		rules = append(rules, r)
	}
	return auth.NewRules(rules, nil).Member(claims)
}

func subjectOf(t testing.TB, text string) subject.Subject {
	t.Helper()
	s, err := subject.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

const (
	queueRule  = "/queue/{team}/* if /members/${sub}/{team}"
	threadRule = "/thread/{ticket}/* if /team-of/{ticket}/{team}/* /members/${sub}/{team}"
)

var anna = map[string]any{"sub": "anna"}

func TestWrongRulesSayWhatIsRight(t *testing.T) {
	for text, want := range map[string]string{
		"/queue/{team}/*": "the word if",
		"/queue/{team}/* when /members/${sub}/{team}":      "the word if",
		queueRule + "\n" + threadRule:                      "a comma between two rules",
		"/t/{a} if /x/{a}/{b} and /y/{b}":                  "only spaces",
		"/t/{a} if /x/{a} /x/{a} /x/{a} /x/{a}":            "at most 3",
		"/queue/{team}/* if /members/${sub}/{taem}":        "nothing restricts {team}",
		"/queue/{team}/* if /members/${sub}/*":             "nothing restricts {team}",
		"/queue/{a}/{a} if /members/${sub}":                "nothing restricts {a}",
		"/queue/{team}/* if /members/{team}/{sub}":         "nothing restricts {sub}",
		"/queue/{team}/* if /members/{sub}/{team}":         "{sub} has no value yet",
		"/queue/${team}/* if /members//${team}":            "use single quotes",
		"/queue/{team}/* if /members/$sub/{team}":          "a claim is written ${sub}",
		"/queue/{team}/* if /members/$${sub}/{team}":       "a claim is written ${sub}",
		"/queue/:team/* if /members/${sub}/:team":          "a name {team}",
		"/queue/t-{team}/* if /members/${sub}/{team}":      "a whole segment",
		"/queue/*/{team} if /members/${sub}/{team}":        "the only wildcard",
		"/queue/{team}/* if members/${sub}/{team}":         "begin with a slash",
		"/{topic}/* if /members/${sub}/{topic}":            "a topic must have",
		"/queue/* if /members/*":                           "needs a key",
		"/queue/* if /members":                             "needs a key",
		"/queue/{team}/* if /members/${groups[*]}/{team}":  "no array",
		"/queue/{team}/* if /members/${sub}/{team}/50%":    "must be written %25",
		"/queue/{team}/* if /members/${sub}/{team}/\xff":   "UTF-8",
		"/queue/{team}/* if /members/${sub}/{team/*":       "a whole segment",
		"/queue/{team}/* if /members/${sub}/{team} or /x/": "a second rule",
	} {
		if _, err := auth.ParseRule(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// An operator who removes a stray word, as most errors advise, would turn a ban into a permission.
func TestErrorsOfRulesNeverAdviseAWiderRule(t *testing.T) {
	const ban = "/bans/{team}/${sub}"
	errorOf := func(text string) string {
		_, err := auth.ParseRule(text)
		if err == nil {
			t.Fatalf("%q is accepted", text)
		}
		return err.Error()
	}
	for _, word := range []string{
		"not ", "NOT ", "Not ", "! ", "!", "-", "~", "and not ", "AND NOT ", "&& !", "&&!", "or not ", "but not ", "unless ", "UNLESS ",
		"except ", "except if ", "without ", "if not ", "not(", "not", "not in ", "not exists ", "nicht ", "and nicht ", "xor ",
	} {
		for _, text := range []string{queueRule + " " + word + ban, "/queue/{team}/* if " + word + ban} {
			if got := errorOf(text); !strings.Contains(got, "require the status active") || strings.Contains(got, "only spaces") {
				t.Errorf("%q: %s", text, got)
			}
		}
	}
	for text, want := range map[string]struct{ has, lacks string }{
		"/queue/{team}/* unless " + ban:           {"no negation", "the word if"},
		"!/queue/secret/* if /members/${sub}":     {"no negation", "slash"},
		queueRule + " AND /staff/${sub}":          {"only spaces", "second rule"},
		queueRule + " if /staff/${sub}":           {"only spaces", "comma"},
		queueRule + " and if /staff/${sub}":       {"only spaces", "comma"},
		queueRule + " OR /staff/${sub}":           {"all the conditions that it needs", "only spaces"},
		queueRule + " /a/{team} /b/{team} /c/1":   {"a second rule would allow more", "comma"},
		"/queue/{team}/* if /members/${sub}/{t}":  {"add the condition", "/* at the end"},
		"/queue/{team}/* if /teams/{team}/{sub}":  {"is written ${sub}", "/* at the end"},
		"/queue/{team}/* if /m/${ sub }/{team}":   {"no spaces between braces", "slash"},
		"/queue/{ team }/* if /m/${sub}/{ team }": {"no spaces between braces", "the word if"},
	} {
		if got := errorOf(text); !strings.Contains(got, want.has) || strings.Contains(got, want.lacks) {
			t.Errorf("%q: %s; want %q and not %q", text, got, want.has, want.lacks)
		}
	}
	for _, text := range []string{"!/orders/secret/*", "-/orders/secret", "not /orders/${sub}", "/orders/* except /orders/secret/*/x"} {
		_, ofUsers := auth.CheckTemplate(text)
		_, anonymous := auth.ParseRights([]string{strings.ReplaceAll(text, "${sub}", "x")}, nil)
		if got := fmt.Sprint(ofUsers, anonymous); strings.Count(got, "cannot exclude") != 2 {
			t.Errorf("%q: %s", text, got)
		}
	}
}

func TestRuleVerdicts(t *testing.T) {
	ts := tables{
		"/members/anna/1": true, "/members/anna/3": false, "/members/anna/*": true, "/members/anna/4/admin": true, "/members/ben/2": true,
		"/team-of/7/1/7": true, "/team-of/8/2/8": true, "/team-of/9/1/9": false, "/team-of/70/2/70": true,
		"/shares/a/1": true, "/shares/b/2": true, "/staff/anna": true,
	}
	m := memberOf(t, anna, queueRule, threadRule,
		"/doc/{d} if /members/${sub}/{team} /shares/{d}/{team}",
		"/audit/* if /staff/${sub}",
		"/here/{team}/${sub} if /members/${sub}/{team}",
		"/late/{team} if /down/${sub} /members/${sub}/{team}",
		"/either/{team} if /down/{team}", "/either/{team} if /members/${sub}/{team}")
	for text, want := range map[string]auth.Verdict{
		"/queue/1/*": auth.Allowed, "/queue/1/open/*": auth.Allowed, "/queue/1/7": auth.Allowed, "/queue/1/": auth.Allowed,
		"/queue/1": auth.Denied, "/queue/*": auth.Denied, "/queue": auth.Denied, "/queue//*": auth.Denied,
		"/queue/2/*": auth.Denied, "/queue/11/*": auth.Denied, "/other/1/*": auth.Denied,
		"/queue/4/*":   auth.Denied,  // a longer key is another key
		"/queue/%2A/*": auth.Allowed, // the team's name is a star
		"/queue/3/*":   auth.Indeterminate,
		"/thread/7/*":  auth.Allowed, "/thread/8/*": auth.Denied, "/thread/6/*": auth.Denied, "/thread/9/*": auth.Indeterminate,
		"/doc/a": auth.Allowed, "/doc/b": auth.Denied, "/doc/a/*": auth.Denied, "/doc/a/1": auth.Denied,
		"/audit/*": auth.Allowed, "/audit": auth.Allowed,
		"/here/1/anna": auth.Allowed, "/here/1/ben": auth.Denied,
		"/late/1": auth.Indeterminate, "/late/2": auth.Denied,
		"/either/1": auth.Allowed, "/either/2": auth.Indeterminate,
	} {
		if got, _ := m.Evaluate(ts, auth.ActionSub, subjectOf(t, text)); got != want {
			t.Errorf("%s: verdict %d, want %d", text, got, want)
		}
	}
	if got, _ := m.Evaluate(ts, auth.ActionPub, subjectOf(t, "/queue/1/7")); got != auth.Denied {
		t.Error("a rule to subscribe allows a publish")
	}
}

// A claim with a slash would reach into the next segment, and an unverified one may be somebody else's.
func TestRulesUseOnlyGoodClaims(t *testing.T) {
	const rule = "/queue/* if /members/${https://example.com/user}/*"
	ts := tables{"/members/a/b/1": true, "/members/ben@example.com/1": true}
	for why, claims := range map[string]map[string]any{
		"":             {"https://example.com/user": "ben@example.com"},
		"is missing":   {},
		"has a slash":  {"https://example.com/user": "a/b"},
		"not verified": {"https://example.com/user": "ben@example.com", "email": "ben@example.com", "email_verified": false},
	} {
		m := memberOf(t, claims, rule)
		verdict, _ := m.Evaluate(ts, auth.ActionSub, subjectOf(t, "/queue/*"))
		isAllowed := verdict == auth.Allowed
		if dropped := m.Dropped(auth.ActionSub, "queue"); isAllowed != (why == "") || !strings.Contains(dropped, why) {
			t.Errorf("%v: allowed %t, dropped %q", claims, isAllowed, dropped)
		}
	}
}

func TestRuleHasAKeyLimit(t *testing.T) {
	ts := tables{"/shares/a/0000": true}
	for i := range 2 * auth.MaxVisits {
		ts[fmt.Sprintf("/members/anna/%04d", i)] = true
		ts[fmt.Sprintf("/shares/b/z%04d", i)] = true
	}
	const wide, narrow = "/doc/{d} if /members/${sub}/{team} /shares/{d}/{team}", "/doc/{d} if /shares/{d}/z0000"
	if got, _ := memberOf(t, anna, wide).Evaluate(ts, auth.ActionSub, subjectOf(t, "/doc/b")); got != auth.OverLimit {
		t.Errorf("verdict %d", got)
	}
	const stale = "/doc/{d} if /members/${sub}/{team} /down/{d}/{team}"
	if got, _ := memberOf(t, anna, stale).Evaluate(ts, auth.ActionSub, subjectOf(t, "/doc/b")); got != auth.Indeterminate {
		t.Errorf("while the other table is stale: verdict %d", got)
	}
	if got, _ := memberOf(t, anna, wide, narrow).Evaluate(ts, auth.ActionSub, subjectOf(t, "/doc/b")); got != auth.Allowed {
		t.Errorf("one rule has used up the budget of the next: verdict %d", got)
	}
}

// An agent in 600 teams could not read a profile in her last team, and got no denial for a former teammate.
func TestRuleStartsFromTheSideWithFewerKeys(t *testing.T) {
	m := memberOf(t, anna, "/profile/{user} if /members/${sub}/{team} /members/{user}/{team}")
	for _, teams := range [][2]int{{600, 1}, {1, 600}, {1000, 1000}, {5000, 3}, {3, 5000}} {
		ts := countingTables{tables: tables{}, seen: new(int)}
		for i, user := range []string{"anna", "ben"} {
			for team := range teams[i] - 1 {
				ts.tables[fmt.Sprintf("/members/%s/%s%d", user, user, team)] = true
			}
			ts.tables["/members/"+user+"/last"] = true
		}
		for _, want := range []auth.Verdict{auth.Allowed, auth.Denied} {
			*ts.seen = 0
			if got, _ := m.Evaluate(ts, auth.ActionSub, subjectOf(t, "/profile/ben")); got != want {
				t.Errorf("%v teams: verdict %d, want %d", teams, got, want)
			}
			if most := 16 * min(teams[0], teams[1]); *ts.seen > most {
				t.Errorf("%v teams: %d keys were read, want at most %d", teams, *ts.seen, most)
			}
			delete(ts.tables, "/members/ben/last")
		}
	}
}

// countingTables counts the keys that a rule reads.
type countingTables struct {
	tables
	seen *int
}

func (ts countingTables) Keys(topic string, key []byte, prefix bool, most int, visit func([]byte, bool) bool) (int, error) {
	seen, err := ts.tables.Keys(topic, key, prefix, most, visit)
	*ts.seen += seen
	return seen, err
}

func TestExplainNamesRuleAndKeys(t *testing.T) {
	ts := tables{"/members/anna/1": true, "/team-of/7/1/7": true, "/team-of/8/2/8": true, "/team-of/9/1/9": false}
	m := memberOf(t, anna, queueRule, threadRule, "/late/* if /down/${sub}")
	for text, want := range map[string]string{
		"/queue/1/5":  queueRule + ": /members/anna/1 is there",
		"/thread/8/1": threadRule + ": /team-of/8/2/* is there; /members/anna/2 is missing",
		"/thread/6/1": threadRule + ": /team-of/6/* is missing",
		"/thread/9/1": threadRule + ": /team-of/9/1/* is not known: a record that cannot be read may have changed it; /members/anna/1 is there",
		"/late/1":     "/late/* if /down/${sub}: /down/anna is not known: it is down",
	} {
		_, found := m.Explain(ts, auth.ActionSub, subjectOf(t, text))
		if len(found) != 1 || found[0].Rule+": "+strings.Join(found[0].Facts, "; ") != want {
			t.Errorf("%s: %v, want %s", text, found, want)
		}
	}
}

func TestTargetsAreThoseOfMembers(t *testing.T) {
	ts := tables{"/members/anna/1": true, "/members/cleo/1": false, "/crews/1/anna": true}
	for user, want := range map[string]string{"anna": "/thread/{ticket}/* /ship/{crew}", "ben": "", "cleo": "indeterminate"} {
		m := memberOf(t, map[string]any{"sub": user}, threadRule, "/ship/{crew} if /crews/{crew}/${sub}")
		threads, verdict := m.Targets(ts, auth.ActionSub, "thread")
		ships, _ := m.Targets(ts, auth.ActionSub, "ship")
		got := strings.Join(append(threads, ships...), " ")
		if verdict == auth.Indeterminate {
			got += "indeterminate"
		}
		if got != want {
			t.Errorf("%s: %q, want %q", user, got, want)
		}
	}
}

// The model tries all values for all names, and knows no order of conditions.
func TestRulesAgainstAModel(t *testing.T) {
	values := []string{"a", "b", "ab"}
	slots := slices.Concat(values[:2], []string{"${sub}", "{x}", "{x}", "{y}", "{y}"})
	counts := map[auth.Verdict]int{}
	for seed := range uint64(20_000) {
		rng := rand.New(rand.NewPCG(seed, 1))
		text := func(topic string, from []string, patterns bool) string {
			text := "/" + topic
			for range 1 + rng.IntN(2) {
				text += "/" + from[rng.IntN(len(from))]
			}
			if patterns && rng.IntN(2) == 0 {
				text += "/*"
			}
			return text
		}
		words := []string{text("t", slots, true), "if"}
		for range 1 + rng.IntN(3) {
			words = append(words, text([]string{"p", "q"}[rng.IntN(2)], slots, true))
		}
		rule, err := auth.ParseRule(strings.Join(words, " "))
		if err != nil {
			continue
		}
		ts := tables{}
		for range 20 {
			key := text([]string{"p", "q"}[rng.IntN(2)], values, false) + []string{"", "", "/k"}[rng.IntN(3)]
			ts[key] = rng.IntN(5) > 0
		}
		m := auth.NewRules([]*auth.Rule{rule}, nil).Member(map[string]any{"sub": "a"})
		for range 6 {
			asked := text("t", values, true)
			want := auth.Denied
			for _, x := range values {
				for _, y := range values {
					fill := strings.NewReplacer("${sub}", "a", "{x}", x, "{y}", y).Replace
					own := auth.Denied
					if coversText(fill(words[0]), asked) {
						own = auth.Allowed
					}
					for _, condition := range words[2:] {
						own = min(own, ts.naively(fill(condition)))
					}
					want = max(want, own)
				}
			}
			got, dependencies := m.Evaluate(ts, auth.ActionSub, subjectOf(t, asked))
			if got != want {
				t.Fatalf("seed %d: %v gives %d for %s, want %d, with %v", seed, rule, got, asked, want, ts)
			}
			if again, _ := m.Evaluate(ts.onlyKeysOf(dependencies), auth.ActionSub, subjectOf(t, asked)); got == auth.Allowed && again != got {
				t.Fatalf("seed %d: the keys of its dependencies are not enough for %v to allow %s, with %v", seed, rule, asked, ts)
			}
			counts[want]++
		}
	}
	if min(counts[auth.Allowed], counts[auth.Indeterminate], counts[auth.Denied]) < 200 {
		t.Errorf("the cases are one-sided: %v", counts)
	}
}

// onlyKeysOf returns the keys whose hashes are among some dependencies.
func (ts tables) onlyKeysOf(w auth.Dependencies) tables {
	kept := tables{}
	for text, certain := range ts {
		topic, key, _ := strings.Cut(text[1:], "/")
		if slices.Contains(w[:], removals.Hash(topic, []byte(key))) {
			kept[text] = certain
		}
	}
	return kept
}

func coversText(pattern, text string) bool {
	prefix, isPattern := strings.CutSuffix(pattern, "*")
	return pattern == text || isPattern && strings.HasPrefix(text, prefix)
}

func (ts tables) naively(condition string) (verdict auth.Verdict) {
	for key, certain := range ts {
		switch {
		case !coversText(condition, key):
		case certain:
			return auth.Allowed
		default:
			verdict = auth.Indeterminate
		}
	}
	return verdict
}

// Whatever parses is written in a way that parses again, and allows nothing while all tables are empty.
func FuzzParseRule(f *testing.F) {
	f.Add(queueRule, "/queue/1/*")
	f.Add(threadRule, "/thread/7/1")
	f.Add("/t if /a/${x.y/z}/%25/{n} /b/{n}/*", "/t")
	f.Fuzz(func(t *testing.T, text, asked string) {
		rule, err := auth.ParseRule(text)
		if err != nil {
			return
		}
		if again, err := auth.ParseRule(rule.String()); err != nil || again.String() != rule.String() {
			t.Fatalf("%q is written as %q: %v", text, rule, err)
		}
		s, err := subject.Parse(asked)
		if err != nil {
			return
		}
		m := auth.NewRules([]*auth.Rule{rule}, nil).Member(anna)
		if verdict, _ := m.Explain(tables{}, auth.ActionSub, s); verdict == auth.Allowed {
			t.Fatalf("%q allows %q without any key", text, asked)
		}
		m.Targets(tables{asked: true}, auth.ActionSub, s.Topic)
		m.Explain(tables{asked: true}, auth.ActionSub, s)
	})
}
