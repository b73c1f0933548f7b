package config

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

// Settings without an effect are reported, with what to do about them. They do not stop the start,
// because earlier versions accepted them.
func TestIneffectiveSettingsAreReported(t *testing.T) {
	type set = map[string]string
	for _, tc := range []struct {
		set  set
		want []string // a part of each line, in order
	}{
		{nil, nil},
		{set{"KAFKA_FORMATS": "prices=json,prices/key=schema", "SCHEMA_REGISTRY": "http://r:8081"}, nil},
		{set{"KAFKA_FORMATS": "chat=json", "KAFKA_PUBLISH_TOPICS": "chat"}, nil},
		{set{"KAFKA_FORMATS": "by-user=json", "SUBJECTS": "by-user=prices:${value.user}"}, nil},
		{set{"STATE": "prices,/ord.*/"}, nil},
		{set{"STATE": "off"}, nil},
		{set{"STATE": "pirces,by-user", "SUBJECTS": "by-user=prices:${value.user}"}, []string{`TIDEWIRE_STATE="pirces"`, "write by-user+state in"}},
		{set{"AUTH_JWT_CLAIM": "rights", "AUTH_MAX_LIFETIME": "1h"}, []string{"TIDEWIRE_AUTH_JWT_CLAIM", "TIDEWIRE_AUTH_MAX_LIFETIME"}},
		{set{"AUTH_WEBHOOK_TIMEOUT": "1s"}, []string{"TIDEWIRE_AUTH_WEBHOOK_TIMEOUT"}},
		{set{"MAX_USER_CONNECTIONS": "5"}, []string{"TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": strings.Repeat("s", 32), "ANONYMOUS_SUB": "/prices/*,/price/*", "ANONYMOUS_PUB": "/prices/*"},
			[]string{`TIDEWIRE_ANONYMOUS_SUB="/price/*"`, "TIDEWIRE_KAFKA_PUBLISH_TOPICS selects no topic prices"}},
		{set{"MAX_CONNECTIONS": "100", "MAX_CONNECTIONS_PER_IP": "200"}, []string{"TIDEWIRE_MAX_CONNECTIONS=100 is reached first"}},
		{set{"MAX_CONNECTIONS": "100"}, nil},
		{set{"MAX_SESSION_REPLAYS": "100"}, []string{"TIDEWIRE_MAX_REPLAYS=64"}},
		{set{"ALLOWED_ORIGINS": "*,https://a.example"}, nil}, // the second has an effect: its pages may send cookies
		{set{"KAFKA_TLS": "on", "KAFKA_BROKERS": "PLAINTEXT://kafka:9092"}, []string{"TIDEWIRE_KAFKA_TLS=off"}},
		{set{"ROLE": "edge", "CLUSTER_PEERS": "n9=10.0.0.9:7070", "EDGE_SECRET": "q3RkV8sT1nXw0bYf5uJm2cHa7LeZ9pGd4iKoNvSxQyU=", "GROUPS": "3", "KAFKA_START": "earliest"},
			[]string{"TIDEWIRE_KAFKA_START"}}, // it needs the voters' number of groups
	} {
		env := set{"TIDEWIRE_NODE_ID": "n1"}
		for name, value := range tc.set {
			env["TIDEWIRE_"+name] = value
		}
		setEnv(t, env)
		c, err := FromEnv()
		if err != nil {
			t.Errorf("%v: refused: %v", tc.set, err)
			continue
		}
		ok := len(c.Ineffective) == len(tc.want)
		for i := 0; ok && i < len(tc.want); i++ {
			ok = strings.Contains(c.Ineffective[i].String(), tc.want[i])
		}
		if !ok {
			t.Errorf("%v: %s, want %q", tc.set, fmt.Sprint(c.Ineffective), tc.want)
		}
	}
}

// A value that is accepted, and is not the default, changes the configuration. Once a new default
// made TIDEWIRE_COMPRESSION=off do nothing.
func TestEveryVariableHasAnEffect(t *testing.T) {
	parse := func(name, value string) (Config, error) {
		setEnv(t, map[string]string{"TIDEWIRE_NODE_ID": "n1", name: value})
		c, err := FromEnv()
		c.Log = zerolog.Logger{}
		c.Shared = nil // a digest is no effect
		return c, err
	}
	usual, err := parse("TIDEWIRE_NODE_ID", "n1")
	if again, _ := parse("TIDEWIRE_NODE_ID", "n1"); err != nil || !reflect.DeepEqual(usual, again) {
		t.Fatalf("configurations cannot be compared: %v", err)
	}
	for _, v := range variableFields() {
		if strings.HasPrefix(v.Name, "OTEL_") || strings.HasPrefix(v.Name, "TIDEWIRE_LOG_") {
			continue // their effect is in the logger, or is a warning
		}
		for _, value := range []string{"on", "off", "7", "77777", "7s", "7m", "77MiB"} {
			if on, known := onOff(v.Default); known && on == (value == "on") {
				continue
			}
			if c, err := parse(v.Name, value); err == nil && reflect.DeepEqual(c, usual) {
				t.Errorf("%s=%s changes nothing", v.Name, value)
			}
		}
	}
}
