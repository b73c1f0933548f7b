package faults

import (
	"cmp"
	"slices"
)

// Scenarios returns all scenarios, family by family, in the order in which they run.
func Scenarios() []Scenario {
	var all []Scenario
	for _, family := range []struct {
		name string
		list []Scenario
	}{
		{"Nodes", slices.Concat(nodeScenarios(), clockScenarios())},
		{"Edges", edgeScenarios()},
		{"Network", networkScenarios()},
		{"Kafka", slices.Concat(kafkaScenarios(), kafkaElectionScenarios())},
		{"Disks", slices.Concat(diskScenarios(), backupScenarios())},
		{"Clients", clientScenarios()},
		{attacks, DefaultSiege.scenarios()},
		{"Change", slices.Concat(changeScenarios(), memberScenarios())},
		{"Speed", speedScenarios()},
	} {
		all = append(all, ofFamily(family.name, family.list)...)
	}
	return all
}

// ofFamily sets the family and the defaults of scenarios.
func ofFamily(name string, list []Scenario) []Scenario {
	for i := range list {
		s := &list[i]
		s.Family, s.Nodes, s.Partitions, s.Copies = name, cmp.Or(s.Nodes, 3), cmp.Or(s.Partitions, 6), cmp.Or(s.Copies, kafkaBrokers)
	}
	return list
}

// Slice returns the short scenarios of a list, in an order that depends only on a commit. The time
// may be over before all have run. So the upgrade comes first, which no other test covers, then one
// of each family, and other commits reach the rest.
func Slice(list []Scenario, commit string) []Scenario {
	var out []Scenario
	list = slices.Clone(list)
	rngOf(commit, 0).Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	if i := slices.IndexFunc(list, func(s Scenario) bool { return s.Name == "upgrade" }); i >= 0 {
		out = append(out, list[i])
		list = slices.Delete(list, i, i+1)
	}
	for round := 0; ; round++ {
		before := len(out)
		seen := map[string]int{}
		for _, s := range list {
			if !s.Slice {
				continue
			}
			if seen[s.Family] == round {
				out = append(out, s)
			}
			seen[s.Family]++
		}
		if len(out) == before {
			return out
		}
	}
}
