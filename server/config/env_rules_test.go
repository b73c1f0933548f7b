package config

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/subject"
)

func withRules(t *testing.T, more map[string]string) (Config, error) {
	set := map[string]string{
		"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": longSecret,
		"TIDEWIRE_KAFKA_TOPICS": "members,tickets,comments", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "commands",
		"TIDEWIRE_SUBJECTS":   "team-of+state=tickets:${id}/${team_id}/${key}",
		"TIDEWIRE_MEMBER_SUB": "\r\n  /tickets/{team}/*    if /members/${sub}/{team},\r\n  /comments/{ticket}/* if /team-of/{ticket}/{team}/* /members/${sub}/{team}\r\n",
		"TIDEWIRE_MEMBER_PUB": "/commands/{team} if /members/${sub}/{team}",
	}
	maps.Copy(set, more)
	setEnv(t, set)
	return FromEnv()
}

func TestRulesOfTheEnvironment(t *testing.T) {
	c, err := withRules(t, nil)
	if err != nil {
		t.Fatal(err)
	}
	if rules := c.Rules(); len(rules.Sub) != 2 || len(rules.Pub) != 1 || !slices.Equal(rules.Tables(), []string{"members", "team-of"}) {
		t.Errorf("%+v", rules)
	}
}

func TestWrongRulesStopTheStart(t *testing.T) {
	type set = map[string]string
	for want, more := range map[string]set{
		"A rule looks like /queue/{team}/* if /members/${sub}/{team}": {"TIDEWIRE_MEMBER_SUB": "/tickets/{team}/*"},
		"add it to TIDEWIRE_KAFKA_TOPICS":                             {"TIDEWIRE_KAFKA_TOPICS": "tickets,comments"},
		"write team-of+state":                                         {"TIDEWIRE_SUBJECTS": "team-of=tickets:${id}/${team_id}/${key}"},
		"clients may publish to members":                              {"TIDEWIRE_KAFKA_PUBLISH_TOPICS": "/.*/"},
		"clients may publish to tickets":                              {"TIDEWIRE_KAFKA_PUBLISH_TOPICS": "tickets"},
		"clients hold the keys of members":                            {"TIDEWIRE_PRESENCE": "members"},
		"TIDEWIRE_STATE is off":                                       {"TIDEWIRE_STATE": "off", "TIDEWIRE_SUBJECTS": ""},
		"set TIDEWIRE_AUTH=jwt too":                                   {"TIDEWIRE_AUTH": "none", "TIDEWIRE_AUTH_JWT_SECRET": ""},
		"write ${sub} for the user":                                   {"TIDEWIRE_MEMBER_SUB": "/tickets/{sub}/* if /members/{sub}/*"},
		"at most 64 rules":                                            {"TIDEWIRE_MEMBER_PUB": strings.Repeat("/commands/* if /members/${sub},", 65)},
	} {
		if _, err := withRules(t, more); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "TIDEWIRE_MEMBER_") {
			t.Errorf("%v: %v, want %q", more, err, want)
		}
	}
	_, err := withRules(t, set{"TIDEWIRE_AUTH_JWKS_URL": "http://127.0.0.1:1/keys"})
	if err == nil || !strings.Contains(err.Error(), "tokens for other apps") {
		t.Errorf("a key set without issuer and audience: %v", err)
	}
}

// sortedKeys has the keys of each table.
type sortedKeys map[string][]string

func (tables sortedKeys) Keys(topic string, key []byte, prefix bool, _ int, visit func([]byte, bool) bool) (int, error) {
	for _, found := range tables[topic] {
		if (found == string(key) || prefix && strings.HasPrefix(found, string(key))) && !visit([]byte(found), true) {
			break
		}
	}
	return 1, nil
}

// The format debezium writes the key of the member a~b as a~0b/1. Whoever took the name a~0b got that member's teams.
func TestEscapedKeysAllowNobodyElse(t *testing.T) {
	tables := sortedKeys{
		"members": {"anna/1", "anna/x~0y", "a~0b/1", "a~1b/1"},
		"active":  {"true/anna/1", "true/a~0b/1"},
		"roles":   {"a~0b/1/a~00b/1"},
		"columns": {"anna/1/anna/1", "a~0b/1/a~0b/1"},
		"staff":   {"a~0b"},
		"plain":   {"a~0b/1", "x~0y/1"},
	}
	for _, c := range []struct {
		condition, user string
		want            auth.Verdict
	}{
		{"/members/${sub}/{team}", "anna", auth.Allowed},
		{"/members/${sub}/{team}", "a~0b", auth.Denied},
		{"/members/${sub}/{team}", "a~1b", auth.Denied},
		{"/members/${sub}/{group} /plain/{group}/{team}", "anna", auth.Denied}, // her group is x~y
		{"/active/true/${sub}/{team}", "anna", auth.Allowed},
		{"/active/true/${sub}/{team}", "a~0b", auth.Denied},
		{"/columns/${sub}/{team}/*", "anna", auth.Allowed},
		{"/columns/${sub}/{team}/*", "a~0b", auth.Denied},
		{"/roles/${sub}/{team}/*", "a~0b", auth.Allowed},             // fields are not escaped
		{"/staff/${sub} /plain/${sub}/{team}", "a~0b", auth.Allowed}, // nor is a single column, or a key without a format
	} {
		cfg, err := withRules(t, map[string]string{
			"TIDEWIRE_KAFKA_TOPICS":  "members,tickets,staff,plain",
			"TIDEWIRE_KAFKA_FORMATS": "/(members|staff)/=debezium",
			"TIDEWIRE_SUBJECTS":      "active+state=members:${active}/${key},roles+state=members:${user}/${team}/${key},columns+state=members:${key[0]}/${key[1]}/${key}",
			"TIDEWIRE_MEMBER_SUB":    "/tickets/{team} if " + c.condition,
			"TIDEWIRE_MEMBER_PUB":    "",
		})
		if err != nil {
			t.Fatal(err)
		}
		member := cfg.Rules().Member(map[string]any{"sub": c.user})
		asked := subject.Subject{Kind: subject.OneKey, Topic: "tickets", Key: []byte("1")}
		got, findings := member.Explain(tables, auth.ActionSub, asked)
		if got != c.want {
			t.Errorf("%s for %s: verdict %d, want %d", c.condition, c.user, got, c.want)
		}
		if facts := strings.Join(findings[0].Facts, "; "); strings.Contains(facts, "make a mapping") != (c.want == auth.Denied) {
			t.Errorf("%s for %s: %s", c.condition, c.user, facts)
		}
		if targets, _ := member.Targets(tables, auth.ActionSub, "tickets"); c.user != "anna" && (len(targets) > 0) != (c.want == auth.Allowed) {
			t.Errorf("%s for %s: the description has %v", c.condition, c.user, targets)
		}
	}
}
