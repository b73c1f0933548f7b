package config

import (
	"maps"
	"slices"
	"strings"
	"testing"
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
		"tokens for other apps":                                       {"TIDEWIRE_AUTH_JWKS_URL": "http://127.0.0.1:1/keys"},
		"at most 64 rules":                                            {"TIDEWIRE_MEMBER_PUB": strings.Repeat("/commands/* if /members/${sub},", 65)},
	} {
		if _, err := withRules(t, more); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "TIDEWIRE_MEMBER_") {
			t.Errorf("%v: %v, want %q", more, err, want)
		}
	}
}
