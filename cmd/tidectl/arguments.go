package main

import (
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/typo"
)

// This file finds command lines that package flag accepts, but reads otherwise than they were meant. Scripts must keep
// working, so it refuses only those that would change the wrong thing, and warns of the others.

func warn(w io.Writer, format string, args ...any) {
	fmt.Fprintf(w, "tidectl: warning: "+format+"\n", args...)
}

// flagOf returns the flag that an argument names, or nil.
func (f *flagSet) flagOf(arg string) *flag.Flag {
	name, _, _ := strings.Cut(arg, "=")
	if !strings.HasPrefix(name, "-") {
		return nil
	}
	return f.Lookup(strings.TrimLeft(name, "-"))
}

// checkArguments examines arguments that have been parsed without an error. It prints no value that could be a token.
func (f *flagSet) checkArguments(args []string) error {
	values := map[string]string{}
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		given := f.flagOf(args[i])
		if given == nil {
			continue
		}
		_, value, hasValue := strings.Cut(args[i], "=")
		next := ""
		if !hasValue && i+1 < len(args) {
			next = args[i+1]
		}
		_, isBool := given.Value.(interface{ IsBoolFlag() bool })
		switch {
		case isBool:
			// After a format, the word is the value to publish.
			isValue := (given.Name == "json" || given.Name == "text") && i+2 == len(args)
			if !isValue && (strings.EqualFold(next, "true") || strings.EqualFold(next, "false")) {
				warn(f.stderr, "-%s is on, and %s is a separate argument: to set the flag, write -%[1]s=%[2]s", given.Name, next)
			}
			continue
		case f.flagOf(next) != nil: // An empty variable of a shell could otherwise remove a -dry-run.
			return fmt.Errorf("%w: -%s needs a value before -%s. If that is the value, join them with =", errUsage, given.Name, f.flagOf(next).Name)
		case !hasValue:
			value = next
			i++
		}
		earlier, isRepeated := values[given.Name]
		values[given.Name] = value
		_, keepsOne := given.Value.(flag.Getter) // A flag that collects its values is a function.
		switch {
		case value == "":
			warn(f.stderr, "-%s is empty", given.Name)
		case !isRepeated || !keepsOne || earlier == value:
		case f.Name() == "revoke" && (given.Name == "subject" || given.Name == "token-id"):
			return fmt.Errorf("%w: only the last -%s would be revoked: run revoke once for each", errUsage, given.Name)
		default:
			warn(f.stderr, "only the last -%s counts: give it once, with commas if it takes a list", given.Name)
		}
	}
	return nil
}

// warnIgnored warns of each of the named flags that was given, if isIgnored. when completes the sentence.
func (f *flagSet) warnIgnored(isIgnored bool, when string, names ...string) {
	for _, name := range names {
		if isIgnored && flagGiven(f, name) {
			warn(f.stderr, "-%s has no effect %s", name, when)
		}
	}
}

// warnZeros warns of each of the named flags that is 0, which its command takes for the default.
func (f *flagSet) warnZeros(names ...string) {
	f.Visit(func(given *flag.Flag) {
		if slices.Contains(names, given.Name) && strings.TrimSuffix(given.Value.String(), "s") == "0" {
			warn(f.stderr, "-%s 0 means the default, %s (see tidectl %s -h)", given.Name, given.DefValue, f.Name())
		}
	})
}

var variables = []string{
	"TIDECTL_NODES", "TIDECTL_TOKEN", "TIDECTL_KAFKA", "TIDECTL_KAFKA_PASSWORD",
	"TIDECTL_ADMIN", "TIDECTL_ADMIN_TOKEN", "TIDECTL_ADMIN_CA", "TIDECTL_ADMIN_CERT", "TIDECTL_ADMIN_KEY",
}

// warnMisspeltVariables warns of names that are close to ours, because a command would go to the default addresses.
func warnMisspeltVariables(w io.Writer, environ []string) {
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		bare := strings.TrimSuffix(strings.TrimSuffix(strings.ToUpper(name), "_FILE"), "_URL")
		i := slices.IndexFunc(variables, func(known string) bool { return typo.Single(bare, known) })
		if i >= 0 && value != "" && !slices.Contains(variables, name) {
			warn(w, "the variable %q is ignored: did you mean %s?", name, variables[i])
		}
	}
}
