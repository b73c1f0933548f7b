// Package disk stores the Raft groups of a node: a folder with their logs, terms, votes and
// snapshots. It detects damaged data, and writes that hang.
//
//	the folder   Dir: to which node it belongs, and which groups must begin empty
//	a group      Open: snapshots, and raft-wal with additions: entries have checksums, a new file
//	             is begun when the current one is old, and large buffers are not kept
//	all groups   Logs: the same, but the logs share their syncs through a journal
//	for Raft     LogStore and NewStableStore: hide a slow or failed disk where the library cannot
//	             handle it; NewWriteBehindStore: marked entries are synced after their acknowledgement
package disk
