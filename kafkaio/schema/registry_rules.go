package schema

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
)

// Confluent's serializers apply the rules of the schema with which they write, and none of the schemas that it refers
// to. Nodes run no rules, so they refuse to publish wherever those serializers would change the data, as by encrypting
// or masking a field, or would check it. Consumers may throw on a record that breaks a condition.

type ruleSet struct {
	DomainRules   []rule `json:"domainRules"`
	EncodingRules []rule `json:"encodingRules"`
	EnableAt      string `json:"enableAt"`
}

type rule struct {
	Name     string   `json:"name"`
	Kind     string   `json:"kind"`
	Type     string   `json:"type"`
	Mode     string   `json:"mode"`
	Tags     []string `json:"tags"`
	Disabled bool     `json:"disabled"`
}

// forWrites returns the rules that a client applies to what it writes. A kind, mode or place that is unknown here
// counts, and so does every type, because anybody can register an executor under a new name.
func (s ruleSet) forWrites() []rule {
	if slices.Contains([]string{"NONE", "GATEWAY", "SERVER"}, s.EnableAt) {
		return nil
	}
	return slices.DeleteFunc(slices.Concat(s.DomainRules, s.EncodingRules), func(r rule) bool { return r.Disabled || r.Mode == "READ" })
}

// isCondition reports whether a rule only checks a value.
func (r rule) isCondition() bool {
	return r.Kind == "CONDITION" && !strings.Contains(strings.ToUpper(r.Type), "ENCRYPT")
}

// selectsByTags reports whether a rule changes only the fields with its tags. Other types get the whole value.
func (r rule) selectsByTags() bool {
	return len(r.Tags) > 0 && (strings.EqualFold(r.Type, "ENCRYPT") || strings.EqualFold(r.Type, "CEL_FIELD"))
}

// checkRules returns a refusal if a rule may apply to a schema's values, and another error if that is unknown.
func (r *Registry) checkRules(ctx context.Context, topic string, found registered) error {
	rules := found.Rules.forWrites()
	if r.waives != nil && r.waives(topic) {
		rules = slices.DeleteFunc(rules, rule.isCondition)
	}
	if len(rules) == 0 {
		return nil
	}
	s, err := r.whole(ctx, found)
	if err != nil {
		return err
	}
	// A registry's default rules are in all its schemas, also in those that have no field to change.
	isUsed := func(tag string) bool { return found.assignsTag(tag) || mayHaveTag(s, tag) }
	rules = slices.DeleteFunc(rules, func(r rule) bool { return r.selectsByTags() && !slices.ContainsFunc(r.Tags, isUsed) })
	if len(rules) == 0 {
		return nil
	}
	const remedy = "publish to another topic, and let a service with Confluent's serializer write this one"
	for _, rule := range rules { // A transformation is named first, because no waiver helps against it.
		if !rule.isCondition() {
			return refusal(fmt.Sprintf("has the rule %q, which changes what is written, and nodes run no rules: %s", rule.Name, remedy))
		}
	}
	return refusal(fmt.Sprintf("has the rule %q, which is a condition for writes, and nodes run no rules: %s. "+
		"If consumers can take records that break it, add %s/conditions=waive to TIDEWIRE_KAFKA_FORMATS", rules[0].Name, remedy, topic))
}

// assignsTag reports whether the schema's metadata gives a tag to any path.
func (s registered) assignsTag(tag string) bool {
	if s.SchemaMetadata == nil {
		return false
	}
	for _, tags := range s.SchemaMetadata.Tags {
		if slices.Contains(tags, tag) {
			return true
		}
	}
	return false
}

// mayHaveTag reports whether a field of a schema or of its references may have a tag. It searches the texts instead of
// following each schema language's rules for tags, because a missed tag would put a secret into Kafka.
func mayHaveTag(s bridge.Schema, tag string) bool {
	return slices.ContainsFunc(append(slices.Clip(s.References), bridge.SchemaReference{Text: s.Text}), func(r bridge.SchemaReference) bool {
		if descriptor, err := base64.StdEncoding.DecodeString(r.Text); err == nil {
			return strings.Contains(string(descriptor), tag)
		}
		// The properties are confluent:tags and (confluent.field_meta).tags. An escape may spell any tag.
		return strings.Contains(r.Text, "tags") && (strings.Contains(r.Text, tag) || strings.Contains(r.Text, `\`))
	})
}
