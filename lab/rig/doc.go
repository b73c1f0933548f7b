// Package rig starts the nodes of benchmarks, fault runs and tests. They are real processes, on
// this machine or on the hosts of a [Network]. Tests use it through package nodetest, which can
// also run nodes in the test's own process.
package rig
