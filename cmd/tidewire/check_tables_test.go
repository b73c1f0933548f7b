package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

func TestCheckTablesOfPermissions(t *testing.T) {
	kafka := kafkatest.Fake(t)
	for topic, policy := range map[string]string{"members": "compact", "guests": "compact,delete", "replies": "compact,delete"} {
		settings := map[string]string{"cleanup.policy": policy, "retention.ms": "604800000"}
		if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), topic, 1, 1, settings); err != nil {
			t.Fatal(err)
		}
	}
	for _, tc := range []struct {
		setting string
		code    int
		want    string
	}{
		{"TIDEWIRE_MEMBER_SUB=/replies/${sub}/* if /members/${sub}", exitOK, "Topics found: 3"},
		{"TIDEWIRE_MEMBER_SUB=/replies/${sub}/* if /guests/${sub}", exitFaults, "topic guests includes delete, so users lose the permissions"},
		{"TIDEWIRE_SUBJECTS=seats+state=guests:${team}/${key}", exitFaults, "topic guests includes delete, so rows"},
		{"TIDEWIRE_MEMBER_SUB=/replies/${sub}/* if /memebrs/${sub}", exitFaults, "topic memebrs  a permission or rule names it"},
		{"TIDEWIRE_USER_SUB=/replise/${sub}/*", exitFaults, "topic replise  a permission or rule names it"},
	} {
		t.Run(tc.setting, func(t *testing.T) {
			for _, v := range config.Variables() {
				t.Setenv(v.Name, "")
			}
			t.Setenv("TIDEWIRE_LISTEN", "127.0.0.1:0")
			t.Setenv("TIDEWIRE_KAFKA_BROKERS", kafka.Brokers()[0])
			t.Setenv("TIDEWIRE_KAFKA_TOPICS", "/[a-z]+/")
			t.Setenv("TIDEWIRE_AUTH", "jwt")
			t.Setenv("TIDEWIRE_AUTH_JWT_SECRET", strings.Repeat("k", 32))
			name, value, _ := strings.Cut(tc.setting, "=")
			t.Setenv(name, value)
			var out strings.Builder
			if code := run([]string{"check", "--kafka", "--strict"}, &out, &out); code != tc.code || !strings.Contains(out.String(), tc.want) {
				t.Errorf("exit code %d, want %d and %q in\n%s", code, tc.code, tc.want, &out)
			}
		})
	}
}
