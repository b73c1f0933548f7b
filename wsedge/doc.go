// Package wsedge is the side of a node that clients connect to. A Server accepts WebSockets, event
// streams and plain HTTP requests. It serves subscriptions from the cache, and asks its Backend for
// everything else, so it knows neither Kafka's protocol nor Raft.
//
//	client ─▶ door ─▶ httpapi ─▶ session ─▶ publish ─▶ Backend
//	                                │ subscribes
//	                                ▼
//	client ◀─ socket ◀────────── delivery ◀─ cache, Backend
//
// This package has the server (server.go) and its sessions (session.go). A session reads the ops of
// one client, and carries them out with the packages below.
//
// Connections:
//
//	door        admits connections: limits, proxies, TLS, the head of the first request
//	proxyproto  reads headers of the PROXY protocol
//	httpapi     answers HTTP requests, and passes on those that become sessions
//	socket      writes without waiting, with or without TLS
//	wsframe     reads and writes WebSocket frames
//
// Protocols:
//
//	protocol             ops, messages and errors as values
//	protocol/native      Tidewire's own protocol, in JSON
//	protocol/centrifuge  the protocol of Centrifugo's SDKs
//	protocol/sse         event streams and their resume tokens
//	subject              the grammar of subjects and patterns
//	describe             the protocols as AsyncAPI and OpenAPI
//
// Records:
//
//	delivery  decides who gets a record, and sends it
//	past      (internal) reads older records: replays, since, lists and pages
//	history   (internal) finds the newest records of a subject in the cache
//	filter    matches records against a client's conditions
//	publish   passes publishes on, in order and within limits
//	presence  keeps the keys that connections hold, and deletes those of dead nodes
//
// Permissions and limits:
//
//	jwtauth  verifies a token, and makes an identity from it
//	auth     says what the permissions of an identity allow
//	webhook  asks a service what a client may do
//	rights   decides, by permissions, expiry, revocations and the service's answers
//	limits   has all limits and rates, and counts how often each was reached
//	audit    logs who did what, and who was refused
//
// The tests use internal/edgetest: a real server with a fake node, and strict clients.
package wsedge
