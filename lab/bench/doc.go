// Package bench measures a Tidewire cluster, for `tidectl bench` and `make bench`.
//
// On one machine it starts a real Kafka and then, one after the other, the servers to compare: a
// cluster of tidewire processes, a program that only writes ready-made frames (the floor), and
// Centrifugo. Each gets the same clients and messages. The
// server under test has its own cores. The load, Kafka and the other nodes share the rest.
// With a cluster that is already running, the package measures what is possible from outside.
//
// It also counts all records, and reports runs in which one was missing or repeated.
//
// The load needs Linux, for epoll, /proc and sched_setaffinity.
package bench
