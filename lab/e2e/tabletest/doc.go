// Package tabletest checks that apps hold what a table holds: with PostgreSQL and Debezium as
// docs/debezium.md sets them up, with Kafka Streams, and with generated change events.
package tabletest
