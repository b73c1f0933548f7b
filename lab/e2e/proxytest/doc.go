// Package proxytest tests nodes behind real proxies, Debian's nginx and HAProxy, with the
// configurations in docs/proxies.md. It has only tests.
package proxytest
