// Package attack has the attackers of the scenarios in package faults whose family is Attacks. They
// do what a hostile crowd on the Internet could do to a cluster. The scenarios measure the effects
// on honest clients.
//
// Attackers run in their own processes, on the same machine as the nodes. They have the lowest
// priority and a fixed rate. So honest clients can only be slowed down by the nodes' work, and not
// by that of the attackers.
//
// Attacks need Linux, for /proc and for addresses of the loopback network that need no setup. On
// other systems there are none.
package attack
