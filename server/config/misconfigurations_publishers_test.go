package config

import (
	"strings"
	"testing"
)

func TestCheckReportsListsThatPublishersChoose(t *testing.T) {
	const (
		ofMembers = "MEMBER_SUB=/chat/{room}/* if /members/${sub}/{room}"
		inOwnRoom = "MEMBER_PUB=/messages/{room}/${sub}/* if /members/${sub}/{room}"
		ofUsers   = "USER_SUB=/chat/${sub}/*"
	)
	for _, c := range []struct {
		template string
		settings []string
		want     string // empty: nothing is reported
	}{
		{"${key[0]}/${sent[desc]}/${key}", []string{ofMembers, inOwnRoom}, ""},
		{"${room}/${sent[desc]}/${key}", []string{ofMembers, inOwnRoom}, "write ${key[0]} for ${room} in chat"},
		{"${header.room}/${key}", []string{ofMembers, inOwnRoom}, "choose header.room"},
		{"${rooms[*]}/${key}", []string{ofMembers, inOwnRoom}, "choose rooms[*]"},
		{"eu-${room}/${key}", []string{"USER_SUB=/chat/eu-${groups[*]}/*", inOwnRoom}, "choose room"},
		{"${key[2]}/${key}", []string{ofMembers, inOwnRoom}, "lets clients choose key[2]"},
		{"${key.room}/${key}", []string{ofMembers, inOwnRoom}, "lets clients choose key.room"},
		{"${key[0]}/${to}/${key}", []string{"MEMBER_SUB=/chat/{room}/${sub}/* if /members/${sub}/{room}", inOwnRoom}, "choose to"},
		{"${key[0]}/${key}", []string{ofMembers, inOwnRoom, "USER_PUB=/messages/*"}, "/messages/* lets clients choose key[0]"},
		{"${key[0]}/${key}", []string{ofMembers, inOwnRoom, "ANONYMOUS_PUB=/messages/*"}, "TIDEWIRE_ANONYMOUS_PUB"},
		{"${key[0]}/${key}", []string{ofMembers, "ANONYMOUS_PUB=/messages/lobby/*"}, ""},
		{"${key[0]}/${key}", []string{ofMembers, "MEMBER_PUB=/messages/* if /members/${sub}/*"}, "lets clients choose key[0]"},
		{"${room}/${key}", []string{"MEMBER_SUB=/chat/7/* if /members/${sub}/7", inOwnRoom}, "choose room"},
		{"${key[0]}/${key}", []string{"MEMBER_SUB=/chat/7/* if /members/${sub}/7", inOwnRoom}, ""},
		{"${key[0]}/${key}", []string{ofMembers, "MEMBER_PUB=/messages/${sub}/{room}/* if /members/${sub}/{room}"}, "has ${sub} in key[0]"},
		{"${key[0]}/${key}", []string{ofMembers, inOwnRoom, "USER_PUB=/messages/${sub}/*"}, "/messages/${sub}/* has ${sub} in key[0]"},
		{"${key[0]}/${key}", []string{ofUsers, "USER_PUB=/messages/${org}/${sub}/*"}, "has ${org} in key[0]"},
		{"${key[0]}/${key}", []string{"MEMBER_SUB=/chat/{user}/* if /members/${sub}/{user}", "USER_PUB=/messages/${sub}/*"}, ""},
		{"${key[0]}/${key}", []string{ofUsers, "MEMBER_PUB=/messages/{to}/${sub}/* if /members/{to}"}, ""},
		{"${key[1]}/${key}", []string{ofUsers, "USER_PUB=/messages/${sub}/*"}, "lets clients choose key[1]"},
		{"${key[0]}/${key}", []string{ofUsers, "USER_PUB=/messages/${sub}/*"}, ""},
		{"${key}/${key}", []string{ofUsers, "USER_PUB=/messages/${sub}"}, ""},
		{"all/${key}", []string{"USER_SUB=/chat/all/${org}/${sub}/*", "USER_PUB=/messages/${org}/*"}, "lets clients choose key[1]"},
		{"all/${key}", []string{"USER_SUB=/chat/all/${org}/*", "USER_PUB=/messages/${org}/*"}, ""},
		{"${owner}/${key}", []string{ofUsers, "USER_PUB=/messages/${sub}/*"}, "choose owner"},
		{"${owner}/${key}", []string{ofUsers, "ANONYMOUS_PUB=/messages/*"}, "choose owner"},
		{"${owner}/${key}", []string{ofUsers}, "choose owner"}, // tokens may have permissions of their own
		{"${owner}/${key}", []string{ofUsers, "KAFKA_PUBLISH_TOPICS=/mess.*/"}, "choose owner"},
		{"${owner}/${key}", []string{ofUsers, "KAFKA_PUBLISH_TOPICS=commands"}, ""},
		{"${owner}/${key}", []string{"USER_SUB=/chat/*", "USER_PUB=/messages/*"}, ""},
		{"${header.tidewire-user}/${key}", []string{ofUsers, "USER_PUB=/messages/*"}, ""},
		{"${header.tidewire-mid}/${key}", []string{ofUsers, "USER_PUB=/messages/*"}, "choose header.tidewire-mid"},
	} {
		env := map[string]string{
			"TIDEWIRE_LISTEN": "127.0.0.1:8080", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": longSecret,
			"TIDEWIRE_KAFKA_TOPICS": "messages,members", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "messages",
			"TIDEWIRE_SUBJECTS": "chat+state=messages:" + c.template,
		}
		for _, setting := range c.settings {
			name, value, _ := strings.Cut(setting, "=")
			env["TIDEWIRE_"+name] = value
		}
		setEnv(t, env)
		var out strings.Builder
		faults, err := Check(&out)
		if err != nil || faults != (c.want != "") || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s with %q: faults %v, %v; want %q in\n%s", c.template, c.settings, faults, err, c.want, &out)
		}
	}
}
