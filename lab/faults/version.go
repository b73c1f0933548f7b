package faults

import (
	"os/exec"
	"strings"
)

// tidewireVersion returns the version that a program prints.
func tidewireVersion(path string) string {
	out, err := exec.Command(path, "version").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}
