package node

import (
	"crypto/fips140"
	"strconv"

	"github.com/tidewire/tidewire/server/version"
)

// Version returns the version of this build.
func Version() string { return version.Version() }

// FIPS returns the name of the cryptographic module if this process runs in FIPS 140-3 mode, or
// nothing.
func FIPS() string {
	if !fips140.Enabled() {
		return ""
	}
	return "Go Cryptographic Module " + fips140.Version()
}

func partitionLabel(p int32) string { return strconv.Itoa(int(p)) }
