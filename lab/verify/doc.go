// Package verify checks what Tidewire promises: whatever fails, no record is lost, repeated or out
// of order.
//
//	Driver ─▶ producers, publishers, subscribers ─▶ History ─▶ Judge ─▶ Report
//
// The driver puts load on a cluster, and records what Kafka accepted and what each client received.
// It does not judge. Judge does that, and depends only on the recorded history. So a history can be
// stored, read by people and judged again, and tests can show that Judge finds each kind of breach
// in histories written by hand.
//
// Some clients follow the state of a compacted topic (states.go). Their changes are checked, and
// the keys that they have when the state is complete and at the end of the run.
//
// The clients here are written from the protocol and do not use clients/go, so that a mistake in
// one is not repeated in the other. They ignore nothing: a record that arrives twice is recorded
// twice. Only one publisher uses clients/go, and its repeated publishes are checked too.
package verify
