package config

import "testing"

func TestAuthorsAreCheckedWhereAppsPublishAndSomethingUsesThem(t *testing.T) {
	for _, c := range []struct {
		publish, fields, template string
		want                      bool
	}{
		{"chat", "chat=text|header.tidewire-user", "${room}", true},
		{"/ch.*/", "/ch.*/=*|header.tidewire-user", "${room}", true},
		{"chat", "mine=text|header.tidewire-user", "${room}", true},
		{"chat", "chat=text", "${header.tidewire-user}", true},
		{"chat", "chat=text", "${header.room}", false},
		{"commands", "chat=text|header.tidewire-user", "${header.tidewire-user}", false},
	} {
		setEnv(t, map[string]string{
			"TIDEWIRE_KAFKA_BROKERS": "kafka:9092", "TIDEWIRE_KAFKA_TOPICS": "chat", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": c.publish,
			"TIDEWIRE_FIELDS": c.fields, "TIDEWIRE_SUBJECTS": "mine=chat:" + c.template,
		})
		cfg, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		if got := cfg.ChecksAuthors("chat"); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
