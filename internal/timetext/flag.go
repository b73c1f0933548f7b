package timetext

import (
	"flag"
	"strings"
	"time"
)

// A FlagSet is a flag.FlagSet whose durations are read by ParseDuration.
type FlagSet struct{ *flag.FlagSet }

// Duration is like flag.FlagSet.Duration.
func (f FlagSet) Duration(name string, value time.Duration, usage string) *time.Duration {
	p := new(time.Duration)
	f.DurationVar(p, name, value, usage)
	return p
}

// DurationVar is like flag.FlagSet.DurationVar.
func (f FlagSet) DurationVar(p *time.Duration, name string, value time.Duration, usage string) {
	if !strings.Contains(usage, "`") { // The help would otherwise call the flag's argument "value".
		usage = "`duration`: " + usage
	}
	*p = value
	f.Var((*durationFlag)(p), name, usage)
}

// A durationFlag is a flag.Getter.
type durationFlag time.Duration

func (d *durationFlag) String() string { return time.Duration(*d).String() }

func (d *durationFlag) Get() any { return time.Duration(*d) }

func (d *durationFlag) Set(text string) error {
	parsed, err := ParseDuration(text)
	if err != nil {
		return err
	}
	*d = durationFlag(parsed)
	return nil
}
