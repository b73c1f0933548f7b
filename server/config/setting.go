package config

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/internal/usertext"
)

// A setting is one variable of the environment: its value, and what the tag of its field in env declares.
type setting struct {
	name  string
	value string // as it was given, or the default
	// limits is the tag range, such as 1s..24h. Both ends are allowed, and are written like the value.
	limits string
}

// Decode implements envconfig.Decoder.
func (s *setting) Decode(value string) error {
	s.value = value
	return nil
}

// isSet reports whether the variable has a value, which may be its default. It does not look at the file of a secret.
func (s setting) isSet() bool { return s.value != "" }

// list returns the items of a value that commas separate.
func (s setting) list() []string { return usertext.List(s.value) }

// refuse adds the problem that the whole value of a setting is wrong.
func (p *problems) refuse(s setting, right string, args ...any) {
	p.add(s.name, s.value, right, args...)
}

// inRange parses a value and the range of its tag with the same function, and reports whether the value is valid
// and within that range. It panics if the tag is wrong, which every test that reads the environment would show.
func inRange[T ~int | ~int64](s setting, parse func(string) (T, bool)) (value, low, high T, ok bool) {
	lowText, highText, _ := strings.Cut(s.limits, "..")
	low, hasLow := parse(lowText)
	high, hasHigh := parse(highText)
	if !hasLow || !hasHigh {
		panic(fmt.Sprintf("the tag of %s has the range %q: want low..high", s.name, s.limits))
	}
	value, ok = parse(s.value)
	return value, low, high, ok && low <= value && value <= high
}

func (p *problems) count(s setting) int {
	n, low, high, ok := inRange(s, func(text string) (int, bool) {
		n, err := strconv.Atoi(text)
		return n, err == nil
	})
	if !ok {
		none := ""
		if low == 0 {
			none = "; 0: no limit"
		}
		p.refuse(s, "want a number from %d to %d%s", low, high, none)
	}
	return n
}

func (p *problems) bytes(s setting) int {
	n, low, high, ok := inRange(s, parseBytes)
	if !ok {
		p.refuse(s, "want a number of bytes from %d to %d, also as 64KiB or 1MiB", low, high)
	}
	return int(n)
}

func (p *problems) duration(s setting) time.Duration {
	d, low, high, ok := inRange(s, func(text string) (time.Duration, bool) {
		d, err := timetext.ParseDuration(text)
		return d, err == nil
	})
	if !ok {
		p.refuse(s, "want a duration such as 30s, from %v to %v", low, high)
	}
	return d
}

func (p *problems) address(s setting) string {
	if _, port, err := net.SplitHostPort(s.value); err != nil || !validPort(port) {
		p.refuse(s, "want host:port or :port")
	}
	return s.value
}
