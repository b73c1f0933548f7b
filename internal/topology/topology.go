// Package topology has the limits of a cluster's shape, for programs that plan a cluster and must not link replication.
package topology

// MaxEdges is how many edge nodes may start to follow one voter.
const MaxEdges = 16
