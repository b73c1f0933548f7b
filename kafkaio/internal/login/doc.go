// Package login turns an operator's settings into what a secure connection to Kafka needs: a TLS
// configuration, and a SASL mechanism (PLAIN, SCRAM, OAUTHBEARER, GSSAPI or Amazon MSK's IAM). It
// follows changed files, and renews tokens and Kerberos tickets. It sends nothing to a broker:
// package wire does.
package login
