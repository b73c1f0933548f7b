package election

import "slices"

// Coverage says how much of a group a node would serve as its leader. The settings of nodes may name
// different topics, and only the leader reads a partition and writes its publishes.
type Coverage struct {
	Known  bool // false: the node has not said it, and is compared with no other
	Missed int  // how many partitions it would not read, plus how many it would not write, that others would
}

// Contenders are the coverages of the voters that could lead a group, if their coverage is left aside.
//
// Nodes are compared by a number, and those with equal numbers are equally good. So a group does not go
// back and forth, even if each node misses something else. And when the last node has lost a topic that
// is removed on purpose, none misses it any more.
type Contenders []Coverage

// Outdo reports whether one of them misses less than a node with this coverage.
func (all Contenders) Outdo(c Coverage) bool {
	return c.Known && slices.ContainsFunc(all, func(other Coverage) bool { return other.Known && other.Missed < c.Missed })
}
