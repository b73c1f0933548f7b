// Package delivery decides which clients get a record, and sends it: from the cache, or from Kafka
// to clients that resume from an older position.
package delivery
