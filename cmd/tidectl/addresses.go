package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/usertext"
)

// This file decides which addresses get TLS. All commands use it, for client ports and for admin ports, so that a token
// is encrypted however its owner has asked for that.

// schemeOf returns an address's scheme in lower case. It is empty for host:port.
func schemeOf(address string) string {
	scheme, _, ok := strings.Cut(address, "://")
	if !ok {
		return ""
	}
	return strings.ToLower(scheme)
}

func hasTLS(address string) bool { return schemeOf(address) == "https" || schemeOf(address) == "wss" }

// secureAddresses splits a list. Addresses without a scheme get https:// if wantsTLS, or if another one has TLS:
// otherwise https://a:1,b:1 would work until a fails, and then send the token to b unencrypted.
func secureAddresses(list string, wantsTLS bool) []string {
	all := usertext.List(list)
	wantsTLS = wantsTLS || slices.ContainsFunc(all, hasTLS)
	for i, address := range all {
		if wantsTLS && schemeOf(address) == "" {
			all[i] = "https://" + address
		}
	}
	return all
}

// requireTLS returns an error for the first address without TLS. why names what has asked for TLS.
func requireTLS(addresses []string, why string) error {
	for _, address := range addresses {
		if !hasTLS(address) {
			return fmt.Errorf("%w: %s is an address without TLS, but %s", errUsage, address, why)
		}
	}
	return nil
}
