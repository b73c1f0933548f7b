package config

import (
	"testing"
)

func TestAuditOfTheEnvironment(t *testing.T) {
	type set = map[string]string
	allRefused(t, "TIDEWIRE_", "planted", []refused{
		{set{"AUDIT": "on"}, []string{"TIDEWIRE_AUDIT", "file:", "topic:"}},
		{set{"AUDIT": "file:audit.jsonl"}, []string{"TIDEWIRE_AUDIT", "from the root"}},
		{set{"AUDIT": "topic:"}, []string{"TIDEWIRE_AUDIT", "a name"}},
		{set{"AUDIT": "topic:a,b"}, []string{"TIDEWIRE_AUDIT", "one topic"}},
		{set{"AUDIT": "topic:/audit.*/"}, []string{"TIDEWIRE_AUDIT", "one topic"}},
		{set{"AUDIT": "topic:prices-audit", "KAFKA_TOPICS": "/prices.*/"}, []string{"TIDEWIRE_AUDIT", "clients could read"}},
		{set{"AUDIT": "topic:audit", "KAFKA_PUBLISH_TOPICS": "audit"}, []string{"TIDEWIRE_AUDIT", "write to it"}},
	})
	for value, want := range map[string]Audit{"": {}, "file:/var/log/a.jsonl": {File: "/var/log/a.jsonl"}, "topic:audit": {Topic: "audit"}} {
		setEnv(t, set{"TIDEWIRE_AUDIT": value})
		if c, err := FromEnv(); err != nil || c.Audit != want {
			t.Errorf("%q is %+v, %v", value, c.Audit, err)
		}
	}
}
