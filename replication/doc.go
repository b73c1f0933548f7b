// Package replication replicates the state machine over the nodes of a cluster.
//
// A Node takes part in a fixed number of Raft groups. Each group has its own log, snapshots and
// elections, and all of them share one TCP port. The Node applies what the groups commit to a
// bridge.StateMachine, runs the machine's coordinator role while it leads a group, spreads the
// leaderships over the nodes, notices by its connections when a node dies, adds and removes
// members, and carries the calls between nodes.
//
//	        one port ──▶ mux ──┬── raft, group 0 … N-1 ──▶ group: transport, log, snapshots, machine
//	                           ├── gRPC ─────────────────▶ peerServer ──▶ PeerService
//	                           ├── edges, rows ──────────▶ the log and lists for edge nodes
//	                           └── liveness ─────────────▶ answers
//	other nodes ◀── liveness ── takeover, placement, commitNotifier, peerClient
//
// hashicorp/raft is the consensus library. This package adds what it lacks for our use. The files
// by subject:
//
//	a group         group, fsm, leadership, propose, barrier; commitnotify: followers learn of a
//	                commit at once
//	who leads it    package election decides; placement moves leaderships; takeover finds a new
//	                leader at once; eligibility; coverage: nodes whose topics differ
//	the members     membership, changemembers, change, firststart, newcomer, view;
//	                isolation: who is partitioned
//	disks           package disk stores the logs, and package internal/journal syncs them together;
//	                forget: old entries leave the disks; slowdisk: a disk that hangs costs the
//	                leadership; recovery: voters have lost unsynced entries with their power
//	bad histories   guard: refuses messages that would make the library panic;
//	                conflict: a majority has lost entries
//	connections     mux, preface, protect, strangers, conns, stream, route, liveness;
//	                inbox: servers share the port; limitconn: the size of a Raft message;
//	                retrygate: entries wait for a node that is down; package peertls proves who
//	                belongs to the cluster; package internal/appends carries entries
//	calls           peerclient, peerserver, revoke, sessions, state, setup, failure; package peerpb
//	                has the messages; package internal/rows carries the records of lists
//	edge nodes      edge, edge_state: their side; edges: the voters' side; package follow
//	the rest        node, config, version, chanlock; package internal/raftlog writes
//	                the library's log lines
package replication
