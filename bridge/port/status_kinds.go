package port

// A ProblemKind classifies a TopicWarning or a NotServed, so that no program has to parse their messages. It is
// empty for advice about a topic's records or settings.
type ProblemKind string

// These values are part of /status.
const (
	ProblemMissing     ProblemKind = "missing"     // Kafka has no such topic.
	ProblemAbsent      ProblemKind = "absent"      // Kafka no longer lists the topic, but it does not count as deleted yet.
	ProblemHidden      ProblemKind = "hidden"      // Kafka's ACLs hide the topic.
	ProblemBroker      ProblemKind = "broker"      // A partition has no leader that answers.
	ProblemUnreadable  ProblemKind = "unreadable"  // The leader answers with an error, or with damaged records.
	ProblemUncommitted ProblemKind = "uncommitted" // Raft does not commit the fetched records.
	ProblemUnread      ProblemKind = "unread"      // No node tries to fetch a partition.
	ProblemOperation   ProblemKind = "operation"   // An operation against Kafka keeps failing. The key is its name.
	ProblemSlowBroker  ProblemKind = "slow_broker" // A broker cannot serve all who read older records. The key is its address.
	ProblemQuota       ProblemKind = "quota"       // Kafka throttles the node.
	ProblemPermissions ProblemKind = "permissions" // A permission table is stale or unavailable.
	ProblemMemory      ProblemKind = "memory"      // The indexes lack memory.
	ProblemKeyIndex    ProblemKind = "key_index"   // The key index is full, and keeps less of the topic than Kafka does.
	ProblemUnmapped    ProblemKind = "unmapped"    // Records appear in no list. The key is the reason.
)

// Identity returns a value that is equal for two warnings with the same cause, also if they come from different nodes.
func (w TopicWarning) Identity() TopicWarning {
	w.Seconds = 0
	if w.Key != "" {
		w.Message = ""
	}
	return w
}
