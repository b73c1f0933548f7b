package schema

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// registryAnswers is a registry with one schema for all subjects and ids, and one to which that may refer.
type registryAnswers struct {
	newest, referenced map[string]any // Requests for a nil one fail.
}

func (a *registryAnswers) client(t *testing.T, pinned map[string]uint32) *Registry {
	t.Helper()
	transport := roundTrip(func(q *http.Request) (*http.Response, error) {
		answer := a.newest
		if strings.HasPrefix(q.URL.Path, "/subjects/referenced/") {
			answer = a.referenced
		}
		if answer == nil {
			return nil, errors.New("away")
		}
		w := httptest.NewRecorder()
		err := json.NewEncoder(w).Encode(answer)
		return w.Result(), err
	})
	r, err := NewRegistry(RegistryConfig{URLs: []string{"http://registry.invalid"}, Transport: withoutAssociations{transport}, Pinned: pinned})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// register replaces the newest schema, and waits in virtual time until nodes ask for it.
func (a *registryAnswers) register(newest map[string]any) {
	a.newest = newest
	time.Sleep(newestFor)
}

// publishBoth returns the errors for a value and for a key.
func publishBoth(t *testing.T, r *Registry, value, key string) []error {
	_, ofValue := r.Encode(t.Context(), "people", []byte(value))
	_, ofKey := r.EncodeKey(t.Context(), "people", []byte(key))
	return []error{ofValue, ofKey}
}

const (
	passport     = `{"passport":"X1"}`
	taggedPerson = `{"type":"record","name":"Person","fields":[{"name":"passport","type":"string","confluent:tags":["PII"]}]}`
	plainPerson  = `{"type":"record","name":"Person","doc":"It has no PII.","fields":[{"name":"passport","type":"string"}]}`
	encryptPII   = `{"domainRules":[{"name":"hide","kind":"TRANSFORM","mode":"WRITEREAD","type":"ENCRYPT","tags":["PII"]}]}`
)

var personReference = []any{map[string]any{"name": "Person", "subject": "referenced", "version": 1}}

func withRules(rules string, more map[string]any) map[string]any {
	answer := map[string]any{"id": 7, "schema": taggedPerson, "ruleSet": json.RawMessage(rules)}
	maps.Copy(answer, more)
	return answer
}

func isRefusedByRule(err error) bool {
	return errors.As(err, new(*bridge.SchemaError)) && strings.Contains(err.Error(), `has the rule "hide"`)
}

func TestPublishIsRefusedWhereARuleChangesIt(t *testing.T) {
	changed := func(from, to string) string { return strings.Replace(encryptPII, from, to, 1) }
	schema := func(kind, text string) map[string]any { return map[string]any{"schemaType": kind, "schema": text} }
	masks := func(from, to string) string { return strings.Replace(changed("ENCRYPT", "CEL_FIELD"), from, to, 1) }
	untagged := schema("AVRO", plainPerson)
	const protobuf = `syntax = "proto3"; import "confluent/meta.proto"; message P { string passport = 1 [(confluent.field_meta).tags = "PII"]; }`
	for name, c := range map[string]struct {
		answer    map[string]any
		isRefused bool
	}{
		"Avro":                {withRules(encryptPII, nil), true},
		"Protobuf":            {withRules(encryptPII, schema("PROTOBUF", protobuf)), true},
		"a descriptor":        {withRules(encryptPII, schema("PROTOBUF", base64.StdEncoding.EncodeToString([]byte("\x1a\x03PII")))), true},
		"JSON Schema":         {withRules(encryptPII, schema("JSON", `{"properties":{"passport":{"confluent:tags":["PII"]}}}`)), true},
		"an escaped tag":      {withRules(encryptPII, schema("AVRO", strings.Replace(taggedPerson, "PII", `\u0050II`, 1))), true},
		"a referenced tag":    {withRules(encryptPII, map[string]any{"schema": `"Person"`, "references": personReference}), true},
		"a tag in metadata":   {withRules(encryptPII, map[string]any{"schema": plainPerson, "metadata": json.RawMessage(`{"tags":{"**.passport":["PII"]}}`)}), true},
		"all fields":          {withRules(changed(`,"tags":["PII"]`, ""), untagged), true},
		"the whole value":     {withRules(`{"encodingRules":[{"name":"hide","type":"ENCRYPT_PAYLOAD","tags":["other"]}]}`, untagged), true},
		"only for writes":     {withRules(changed("WRITEREAD", "WRITE"), nil), true},
		"in lower case":       {withRules(changed("ENCRYPT", "encrypt"), nil), true},
		"for clients":         {withRules(changed("{", `{"enableAt":"CLIENT",`), nil), true},
		"after another rule":  {withRules(changed("[", `[{"name":"other","kind":"CONDITION","type":"CEL"},`), nil), true},
		"a mask":              {withRules(masks("WRITEREAD", "WRITE"), nil), true},
		"a mask without tags": {withRules(masks(`,"tags":["PII"]`, ""), untagged), true},
		"CEL ignores tags":    {withRules(changed("ENCRYPT", "CEL"), untagged), true},
		"JSONata":             {withRules(changed("ENCRYPT", "JSONATA"), untagged), true},
		"a custom executor":   {withRules(changed("ENCRYPT", "REDACT"), untagged), true},
		"an encoding rule":    {withRules(`{"encodingRules":[{"name":"hide","kind":"TRANSFORM","type":"GZIP"}]}`, untagged), true},
		"an unknown kind":     {withRules(masks("TRANSFORM", "NEW"), nil), true},
		"a condition":         {withRules(masks("TRANSFORM", "CONDITION"), nil), true},
		"a condition of all":  {withRules(`{"domainRules":[{"name":"hide","kind":"CONDITION","mode":"WRITE","type":"CEL"}]}`, untagged), true},
		"no kind":             {withRules(masks(`"kind":"TRANSFORM",`, ""), nil), true},

		"no rules":                {withRules("null", nil), false},
		"disabled":                {withRules(changed(`"kind"`, `"disabled":true,"kind"`), nil), false},
		"enabled nowhere":         {withRules(changed("{", `{"enableAt":"NONE",`), nil), false},
		"for a gateway":           {withRules(changed("{", `{"enableAt":"GATEWAY",`), nil), false},
		"only for reads":          {withRules(changed("WRITEREAD", "READ"), nil), false},
		"a condition for reads":   {withRules(masks(`"TRANSFORM","mode":"WRITEREAD"`, `"CONDITION","mode":"READ"`), nil), false},
		"a disabled condition":    {withRules(masks(`"TRANSFORM"`, `"CONDITION","disabled":true`), nil), false},
		"a condition of no field": {withRules(masks("TRANSFORM", "CONDITION"), untagged), false},
		"a mask for reads":        {withRules(masks("WRITEREAD", "READ"), nil), false},
		"a mask of other tags":    {withRules(masks("PII", "PCI"), nil), false},
		"a migration":             {withRules(masks("domainRules", "migrationRules"), nil), false},
		"another tag":             {withRules(changed("PII", "PCI"), nil), false},
		"no field with a tag":     {withRules(encryptPII, untagged), false},
	} {
		for _, pinned := range []map[string]uint32{nil, {"people-value": 7, "people-key": 7}} {
			synctest.Test(t, func(t *testing.T) {
				answers := &registryAnswers{c.answer, map[string]any{"schema": taggedPerson}}
				for _, err := range publishBoth(t, answers.client(t, pinned), passport, passport) {
					if c.isRefused && !isRefusedByRule(err) || !c.isRefused && err != nil {
						t.Errorf("%s, pinned %v: %v", name, pinned, err)
					}
				}
			})
		}
	}
}

// Nodes use the previous schema if they cannot use the newest, but never in place of one that may encrypt.
func TestNewEncryptionRuleEndsPublishes(t *testing.T) {
	succeeds := func(err error) bool { return err == nil }
	isTemporary := func(err error) bool { return err != nil && !errors.As(err, new(*bridge.SchemaError)) }
	referring := map[string]any{"id": 9, "schema": `"Person"`, "references": personReference}
	synctest.Test(t, func(t *testing.T) {
		answers := new(registryAnswers)
		r := answers.client(t, nil)
		for _, step := range []struct {
			name               string
			newest, referenced map[string]any
			want               func(error) bool
		}{
			{"no rule", withRules("null", nil), nil, succeeds},
			{"a rule under the same id", withRules(encryptPII, nil), nil, isRefusedByRule},
			{"the registry is down", nil, nil, isTemporary},
			{"the rule is removed", withRules("null", map[string]any{"id": 8}), nil, succeeds},
			{"a rule, and its reference is not available", withRules(encryptPII, referring), nil, isTemporary},
			{"the reference has no tag", withRules(encryptPII, referring), map[string]any{"schema": plainPerson}, succeeds},
			{"the known reference is not available", withRules(encryptPII, referring), nil, succeeds},
		} {
			answers.referenced = step.referenced
			answers.register(step.newest)
			for _, err := range publishBoth(t, r, passport, passport) {
				if !step.want(err) {
					t.Errorf("%s: %v", step.name, err)
				}
			}
		}
	})
}

func TestWaiverCoversOnlyConditions(t *testing.T) {
	const condition = `{"name":"positive","kind":"CONDITION","mode":"WRITEREAD","type":"CEL"}`
	for _, c := range []struct{ rules, waived, want string }{
		{`{"domainRules":[` + condition + `]}`, "", "add people/conditions=waive"},
		{`{"domainRules":[` + condition + `]}`, "orders", "add people/conditions=waive"},
		{`{"domainRules":[` + condition + `]}`, "people", "<nil>"},
		{strings.Replace(encryptPII, "[", "["+condition+",", 1), "people", `"hide", which changes`},
		{strings.Replace(encryptPII, "TRANSFORM", "CONDITION", 1), "people", `"hide", which changes`},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := (&registryAnswers{newest: withRules(c.rules, nil)}).client(t, nil)
			r.waives = func(topic string) bool { return topic == c.waived }
			for _, err := range publishBoth(t, r, passport, passport) {
				if !strings.Contains(fmt.Sprint(err), c.want) {
					t.Errorf("%v: %v", c, err)
				}
			}
		})
	}
}
