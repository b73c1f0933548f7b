// Package faults breaks a Tidewire cluster in all known ways, and checks what its clients received.
//
//	Runner ─▶ Network ─▶ hosts: 3 Kafka brokers, 3 or 5 tidewire nodes (real processes)
//	   │                   ▲
//	   ├─▶ Scenario ───────┘ kills, stops, cuts, delays, by a seeded schedule
//	   └─▶ verify ─▶ load through the cluster ─▶ History ─▶ Judge
//
// A run fails for what is lost, repeated, wrong or stuck. Stuck is what has not happened within
// rig.StuckTimeout (stuck.go). Shorter times depend on the machine, so they are reported beside their
// targets, and a missed target fails nothing (targets.go).
//
// The name and the seed of a scenario determine its schedule, so that a failed run can be repeated.
// The timing still depends on the machine, so the result may differ. Every process logs to a file
// in the run's folder, which is kept if the run fails.
//
// Each process has its own network namespace. Where that is not allowed, it uses ports of
// 127.0.0.1, and proxies between them. See Network.
package faults
