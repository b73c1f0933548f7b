package health

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file finds the causes that affect whole nodes.

// KeyUnreachable is the key of the problem that nodes are unreachable.
const KeyUnreachable = "unreachable"

// KafkaKey returns the key of the problem that nodes cannot use Kafka.
func KafkaKey(failure port.KafkaFailure) string { return "kafka " + string(failure) }

func (d *diagnosis) findUnreachableNodes() {
	ids := slices.Sorted(maps.Keys(d.Unreachable))
	if len(ids) == 0 {
		return
	}
	answering := 0
	for _, n := range d.Nodes {
		if n.Role == "" {
			answering++
		}
	}
	voters := answering + len(ids)
	majority := voters/2 + 1
	p := Problem{
		Key: KeyUnreachable, Level: Degraded, Stage: Nodes,
		Title:  names(ids) + plural(len(ids), " is", " are") + " unreachable",
		Effect: "The other nodes take over the partitions and the clients.",
		Cause:  d.Unreachable[ids[0]],
		Remedy: fmt.Sprintf("Start %s, or check the network to the cluster port. Replace a node that is lost for good with tidectl members.", names(ids)),
	}
	if len(d.Incompatible) > 0 {
		p.Remedy = fmt.Sprintf("Give %s a compatible version and the same TIDEWIRE_GROUPS.", names(d.Incompatible))
	}
	for _, id := range ids[1:] {
		p.Details = append(p.Details, d.Unreachable[id])
	}
	switch {
	case answering < majority:
		p.Level = Down
		p.Effect = fmt.Sprintf("This node reaches %d of %d voters, and Raft needs %d. It gets no new records, and its publishes fail.", answering, voters, majority)
	case answering == majority:
		p.Effect += " One more failure would stop the cluster."
	}
	d.explainsUnread = true
	d.add(p, func(s symptom) bool {
		return p.Level == Down && s.is(port.ProblemUnread, port.ProblemUncommitted, port.ProblemPermissions, notReady)
	})
}

func (d *diagnosis) findKafkaFailure(failure port.KafkaFailure) {
	var ids []port.NodeID
	var witness *port.KafkaStatus
	affectsAll := true
	for _, n := range d.Nodes {
		switch {
		case n.Kafka == nil: // A starting node does not say.
		case n.Kafka.Failure == "":
			affectsAll = false
		case n.Kafka.Failure == failure:
			ids = append(ids, n.Node)
			// A node that has started during the outage suspects its settings, so the others know better.
			if witness == nil || len(witness.Brokers) == 0 {
				witness = n.Kafka
			}
		}
	}
	if witness == nil {
		return
	}
	p := Problem{Key: KafkaKey(failure), Level: Degraded, Stage: Ingest, Cause: witness.Error}
	p.Title, p.Remedy = kafkaAdvice(witness, names(ids), affectsAll)
	p.Effect = "Publishes and resumes that need Kafka may fail on " + names(ids) + "."
	if affectsAll {
		p.Stage = Kafka
	}
	if affectsAll && d.readsNothing() { // Open connections outlast a refused login.
		p.Level, p.Effect = Down, "Apps get no new records, and their publishes fail."
	}
	d.explainsUnread = true
	d.add(p, func(s symptom) bool {
		isAffected := affectsAll || slices.Contains(ids, s.node)
		return isAffected && s.is(port.ProblemOperation, port.ProblemBroker, port.ProblemUnreadable, port.ProblemUnread, port.ProblemPermissions, notReady)
	})
}

func kafkaAdvice(k *port.KafkaStatus, nodes string, affectsAll bool) (title, remedy string) {
	switch {
	case k.Failure == port.KafkaRefusesLogin:
		return "Kafka refuses the login of " + nodes, "Correct the credentials, or the user in Kafka. tidewire check --kafka tries them at each broker."
	case k.Failure == port.KafkaIsAnother:
		return "Another Kafka cluster answers " + nodes, "Correct TIDEWIRE_KAFKA_BROKERS. To move to a mirror, use tidectl failover."
	case !affectsAll:
		return nodes + " cannot reach Kafka", "Other nodes report no failure, so run tidewire check --kafka on " + nodes + ", and check the network from there."
	case len(k.Brokers) == 0:
		return "Kafka has not answered yet", "Check that Kafka runs, and that TIDEWIRE_KAFKA_BROKERS names it. tidewire check --kafka tests the settings."
	}
	return "Kafka is unreachable", "These settings have worked, so check that the brokers run, and the network to them. The nodes continue by themselves when Kafka is back."
}
