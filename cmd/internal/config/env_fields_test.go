package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestFields(t *testing.T) {
	const name = "TIDEWIRE_FIELDS"
	env := map[string]string{"TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_SUBJECTS": "mine=orders:${customer}/${key},all=orders:${key}"}
	for text, want := range map[string]string{
		"orders=id,state": "Commas separate topics", "orders=id;mine=id": "Commas separate topics", "/ord.*/=id": "name of a topic", "orders=": "id|state",
		"order=id": "correct the name", "orders=id,orders=state": "twice", "mine=key.id": "always in the subject",
	} {
		env[name] = text
		setEnv(t, env)
		if _, err := FromEnv(); err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %s", text, err, want)
		}
	}
	for text, want := range map[string]string{
		" orders = id | state, mine=margin": "map[all:value.id|value.state mine:value.margin orders:value.id|value.state] false",
		"mine=id":                           "map[mine:value.id] true",
	} {
		env[name] = text
		setEnv(t, env)
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(c.Fields, strings.Contains(fmt.Sprint(c.Exposures()), "mine hides can be read in orders")); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func TestHiddenSortFieldsAreRefused(t *testing.T) {
	for list, hidden := range map[string]string{
		"q=rank|sla.due|header.h":       "",
		"q=value.rank|sla|header.h":     "",
		"orders=id":                     "rank",
		"q=rank.x|sla|header.h":         "rank",
		"q=rank|sla.start|header.h":     "sla.due",
		"q=rank|sla":                    "header.h",
		"orders=id,q=rank|sla|header.h": "",
	} {
		setEnv(t, map[string]string{
			"TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_FIELDS": list,
			"TIDEWIRE_SUBJECTS": "q+state=orders:${team}/${rank[desc]}/${sla.due[asc]}/${header.h[asc]}/${key[asc]}/${key}",
		})
		_, err := FromEnv()
		if (err != nil) != (hidden != "") || err != nil && !strings.Contains(err.Error(), "add |"+hidden+" to the fields of q") {
			t.Errorf("%s: %v, want %q to count as hidden", list, err, hidden)
		}
	}
}

func TestFieldsOfAMisspeltTopic(t *testing.T) {
	setEnv(t, map[string]string{"TIDEWIRE_KAFKA_TOPICS": "/ord.*/", "TIDEWIRE_FIELDS": "order=id,ordered=id"})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	if w := c.FieldWarnings(func() []string { return []string{"ordered", "orders"} }); len(w) != 1 || w[0].Topic != "order" {
		t.Errorf("warnings: %v", w)
	}
}
