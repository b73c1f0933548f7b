package config

import (
	"strings"
	"testing"
)

func TestFormatWithoutEffectStopsTheStart(t *testing.T) {
	const (
		noTopic, overridden = "selects a topic", "takes precedence"
		noSchema, noPublish = "reads the schemas", "TIDEWIRE_KAFKA_PUBLISH_TOPICS that has the format schema"
	)
	for _, c := range []struct{ topics, formats, entry, why string }{
		{"prices", "pirces=json", "pirces=json", noTopic},
		{"/pr.*/", "pirces/key=schema", "pirces/key=schema", noTopic},
		{"prices", "/orders.*/=debezium", "/orders.*/=debezium", noTopic},
		{"prices", "/mi.*/=debezium", "/mi.*/=debezium", noTopic},
		{"prices", "prices=debezium,prices=json", "prices=debezium", overridden},
		{"prices", "prices/key=schema,prices/key=long", "prices/key=schema", overridden},
		{"prices", "/pr.*/=debezium,prices=json", "/pr.*/=debezium", overridden},
		{"/pr.*/", "/pr.*/=json,/pr.*/=debezium", "/pr.*/=debezium", overridden},
		{"/pr.*/", "/.*/=json,/pr.*/=debezium", "/pr.*/=debezium", overridden},
		{"prices", "prices=schema,prices/decimal=with-length,prices/decimal=without-length", "prices/decimal=with-length", overridden},
		{"prices", "prices=connect,prices/decimal=with-length", "prices/decimal=with-length", noSchema},
		{"/pr.*/", "/pr.*//decimal=with-length", "/pr.*//decimal=with-length", noSchema},
		{"prices", "chat=schema,prices/decimal=with-length", "prices/decimal=with-length", noSchema},
		{"prices", "prices=schema,mine/decimal=with-length", "mine/decimal=with-length", noSchema},
		{"prices", "prices=schema,prices/conditions=waive", "prices/conditions=waive", noPublish},
		{"prices", "prices=schema,chat/conditions=waive", "chat/conditions=waive", noPublish},
		{"prices", "prices=schema,chat=debezium,chat/conditions=waive", "chat/conditions=waive", noPublish},
		{"/pr.*/", "prices=schema,/pr.*//conditions=waive", "/pr.*//conditions=waive", noPublish},
		{"prices", "chat=schema,chat/conditions=off", "chat/conditions=off", "want topic/conditions=waive"},

		{"prices", "prices=json,prices=JSON,chat=text,mine=json", "", ""},
		{"prices", "/mi.*/=text", "", ""},
		{"/pr.*/", "/orders.*/=debezium,/pr.*/=json,prices=text", "", ""},
		{"prices,orders", "/.*/=debezium,prices=json", "", ""},
		{"prices", "prices/key=schema,prices/decimal=with-length", "", ""},
		{"prices", "chat=schema,prices=connect,prices/decimal=with-length", "", ""},
		{"prices", "chat/key=schema,/ch.*//conditions=waive", "", ""},
	} {
		set := map[string]string{
			"TIDEWIRE_KAFKA_TOPICS": c.topics, "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "chat", "TIDEWIRE_KAFKA_FORMATS": c.formats,
			"TIDEWIRE_SUBJECTS": "mine=prices:${key}",
		}
		if strings.Contains(c.formats, "schema") {
			set["TIDEWIRE_SCHEMA_REGISTRY"] = "http://r:8081"
		}
		setEnv(t, set)
		_, err := FromEnv()
		if (err != nil) != (c.entry != "") || err != nil && !(strings.Contains(err.Error(), `"`+c.entry+`"`) && strings.Contains(err.Error(), c.why)) {
			t.Errorf("%v: %v", c, err)
		}
	}
}

func TestConditionsAreWaivedOnlyForTheirTopic(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_PUBLISH_TOPICS": "chat,orders", "TIDEWIRE_SCHEMA_REGISTRY": "http://r:8081",
		"TIDEWIRE_KAFKA_FORMATS": "chat=schema,orders=schema,chat/conditions=waive",
	})
	c, err := FromEnv()
	if err != nil || !c.Registry.WaivesConditions("chat") || c.Registry.WaivesConditions("orders") {
		t.Fatal(err)
	}
}
