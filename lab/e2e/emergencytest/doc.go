// Package emergencytest runs the manual's commands for emergencies, with the real programs, two real Kafkas, and the
// settings of docs/production.md.
//
// It replaces only addresses, paths and the service's group. A machine is a folder, and the scripts in testdata stand
// in for sudo and systemd, which `make debian` tests. The test mirrors the records itself; `make failover` has MirrorMaker.
package emergencytest
