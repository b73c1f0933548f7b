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
		"orders=id,state": "Commas separate topics", "orders=id;mine=id": "Commas separate topics", "/ord.*/key=id": "name of a topic", "orders=": "id|state",
		"order=id": "correct the name", "orders=id,orders=state": "twice", "mine=key.id": "always in the subject",
		"/ord*/=id": "matches no topic", "/mine/=id": "selects no mapping", "/ord(/=id": "missing closing )", "/ord.*=id": "closing slash",
		"/o.*/=id,/o.*/=state": "twice", "ord.*=id": "name", "/o.*/": "Commas separate topics",
	} {
		env[name] = text
		setEnv(t, env)
		if _, err := FromEnv(); err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %s", text, err, want)
		}
	}
	for text, want := range map[string]string{
		" orders = id | state, mine=margin": " all=value.id|value.state, mine=value.margin, orders=value.id|value.state, false",
		"mine=id":                           " mine=value.id, true",
		"orders=*|header.h,mine=id":         " all=*|header.h, mine=value.id, orders=*|header.h, true",
		"orders=*|header.h":                 " all=*|header.h, mine=*|header.h, orders=*|header.h, false",
	} {
		env[name] = text
		setEnv(t, env)
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(c.Fields.String(), " ", strings.Contains(fmt.Sprint(c.Exposures()), "mine hides can be read in orders")); got != want {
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

func TestAnUnclosedExpressionDoesNotSwallowTheNextEntry(t *testing.T) {
	for text, isRefused := range map[string]bool{
		"/org-.*=id,/shop-.*/=id":   true,
		"/org-.*=id,shop-.*/=id":    true,
		"/org-.*/i=id,/shop-.*/=id": true,
		"/org-.*/:id, /shop-.*/=id": true,
		"/org-.*/=id,/shop-.*/=id":  false,
		"/org-.*/,/shop-.*/=id":     false,
		"/(org|shop)-[^/]{1,9}/=id": false,
	} {
		setEnv(t, map[string]string{"TIDEWIRE_KAFKA_TOPICS": "/org-.*/,/shop-.*/", "TIDEWIRE_FIELDS": text})
		switch c, err := FromEnv(); {
		case err != nil && (!isRefused || !strings.Contains(err.Error(), "runs into the next entry")):
			t.Errorf("%s: %v", text, err)
		case err == nil && (isRefused || !c.Fields.Has("org-a") || !c.Fields.Has("shop-a")):
			t.Errorf("%s is accepted as%s", text, c.Fields)
		}
	}
}

func TestFieldsByExpression(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_TOPICS": "/org-.*/,__audit,plain", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "/org-.*/",
		"TIDEWIRE_SUBJECTS": "org-all=plain:${key},mine=org-b:${key},own=org-b:${key}",
		"TIDEWIRE_FIELDS": "/org-.*/=id|address|items[*].sku|header.a|header.b, /org-[ab]{1,2}/=id|cost|address.city|items|header.b," +
			"org-a=id|cost,org-none=cost,own=cost,/__.*/=id,/org_.*/=id",
	})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	const both = "header.b|value.address.city|value.id|value.items[*].sku"
	for topic, want := range map[string]string{
		"org-new": "header.a|header.b|value.address|value.id|value.items[*].sku", "org-b": both, "org-a": "value.id", "org-none": "",
		"mine": both, "own": "value.cost", "__audit": "value.id", "org-all": "all", "plain": "all",
	} {
		got := "all"
		if list := c.Fields.Of(topic); list != nil {
			got = list.String()
		}
		if got != want || c.Fields.Has(topic) != (want != "all") {
			t.Errorf("%s shows %q, want %q", topic, got, want)
		}
	}
	if cut, ok := c.Fields.Of("org-none").Cut(nil, []byte(`{"id":1,"cost":2}`)); !ok || string(cut) != "{}" {
		t.Errorf("without a common field, clients get %s", cut)
	}
	if hides := c.hidingFields(); !hides("org-new") || hides("plain") {
		t.Error("schema files do not know which topics hide fields")
	}
	said := fmt.Sprint(c.Exposures(), c.Misconfigurations, c.FieldWarnings(func() []string {
		return []string{"__audit", "mine", "org-a", "org-all", "org-none", "own"}
	}))
	for _, want := range []string{
		"org-all shows all its fields", "/org_.*/, but it matches no topic", "org-none, but the entries that match it have no field in common",
		"may publish to /org-.*/",
	} {
		if !strings.Contains(said, want) {
			t.Errorf("no warning has %q: %s", want, said)
		}
	}
}
