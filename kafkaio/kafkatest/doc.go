// Package kafkatest runs Kafka for Tidewire's tests. That is a real Apache Kafka in the versions
// that we support, or kfake, a simulation in the test's own process, for tests that need speed or
// controlled faults more than a real Kafka.
//
// Only tests, benchmarks and fault runs import this package. No released program contains it.
//
// # Where the real Kafka comes from
//
// The first of these that is available:
//
//  1. TIDEWIRE_TEST_BROKERS=host:port,... is a cluster that is already running. Tests that stop
//     brokers, set broker properties or need TLS are skipped, with a message.
//  2. A JVM and Maven: testdata/kafka/get-kafka.sh downloads the jars once to a cache folder
//     outside the source tree, and the brokers are child processes.
//  3. Docker: the image apache/kafka, on the host's network (Linux only).
//
// Otherwise the test is skipped with a line that starts with "REAL KAFKA NOT RUN", or fails if
// TIDEWIRE_TEST_KAFKA=required. TIDEWIRE_TEST_KAFKA=off always skips it.
// TIDEWIRE_TEST_KAFKA_VERSIONS=3.9 or =4 limits [Versions]. It may also name a line of Kafka 2 in
// testdata/kafka/versions, which runs with ZooKeeper.
//
// # Independence
//
// Everything here that checks or prepares a topic uses franz-go (kgo, kmsg), never kafka-go, on
// which Tidewire is built. If both sides of a test used the same library, they could share a
// mistake that the test would not find.
package kafkatest
