// Package registrytest tests values with schemas, with a real schema registry, a real Kafka, and
// records that Java's libraries have encoded. The programs for this are in testdata/registry. It also
// compares publishes with Python's libraries, in testdata/serializers. The package has only tests.
package registrytest
