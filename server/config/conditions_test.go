package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestConditionThatNoRowCanMatchIsASlip(t *testing.T) {
	for template, remedy := range map[string]string{
		"${user}/${team}/${deleted_at[asc]}":      "",
		"${user}/${team}/${deleted_at}":           "Write ${deleted_at[asc]}",
		"${user[asc]}/${team}/${deleted_at[asc]}": "Write ${user}",
	} {
		cfg, err := withRules(t, map[string]string{
			"TIDEWIRE_KAFKA_TOPICS": "members,tickets",
			"TIDEWIRE_SUBJECTS":     "seats+state=members:" + template + "/${key}",
			"TIDEWIRE_MEMBER_SUB":   "/tickets/{team} if /seats/${sub}/{team}/null/*",
			"TIDEWIRE_MEMBER_PUB":   "",
		})
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(fmt.Sprint(cfg.Misconfigurations), remedy) || len(cfg.Misconfigurations) != min(len(remedy), 1) {
			t.Errorf("%s: %v", template, cfg.Misconfigurations)
		}
	}
}
