package bench

import (
	"bufio"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// This file reads what the kernel knows of memory and TCP. The figures of TCP are those of the network namespace.

// availableMemory returns how many bytes programs can still get.
func availableMemory() (int64, error) {
	info, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, err
	}
	kb, err := parseLine(info, "MemAvailable:")
	return kb << 10, err
}

// tracksTooMany reports whether connection tracking is in use, and has no room for more connections.
func tracksTooMany(more int) bool {
	read := func(name string) int {
		text, _ := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name)
		n, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		return n
	}
	count := read("count")
	return count > 0 && count+more > read("max")
}

// keepaliveProbes returns how many probes TCP has sent.
func keepaliveProbes() (int64, error) {
	text, err := os.ReadFile("/proc/net/netstat")
	if err != nil {
		return 0, err
	}
	lines := strings.Split(string(text), "\n") // a line of names, then one of values
	for i := 0; i+1 < len(lines); i += 2 {
		values := strings.Fields(lines[i+1])
		if at := slices.Index(strings.Fields(lines[i]), "TCPKeepAlive"); at >= 0 && at < len(values) {
			return strconv.ParseInt(values[at], 10, 64)
		}
	}
	return 0, errors.New("/proc/net/netstat has no TCPKeepAlive")
}

// withKeepalive returns how many connections that these IPv4 servers have accepted wait for their next probe.
func withKeepalive(servers []netip.AddrPort) (n int, err error) {
	ports := map[string]bool{}
	for _, s := range servers {
		ports[fmt.Sprintf("%04X", s.Port())] = true
	}
	f, err := os.Open("/proc/net/tcp")
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		const local, timer, keepalive = 1, 5, "02:"
		fields := strings.Fields(lines.Text())
		if len(fields) <= timer || !strings.HasPrefix(fields[timer], keepalive) {
			continue
		}
		if _, port, _ := strings.Cut(fields[local], ":"); ports[port] {
			n++
		}
	}
	return n, lines.Err()
}
