package main

import (
	"regexp"
	"testing"
)

// The test finds the commands in the usage and their flags in the help, so it covers a new one too.
func TestEveryFlagWithADurationTakesDays(t *testing.T) {
	commands := regexp.MustCompile(`(?m)^  tidectl (\w+) `)
	durations := regexp.MustCompile(`(?m)^  (-[\w-]+) (?:duration$|\w+\n.*\(default (?:[0-9.]+(?:ms|s|m|h))+\)$)`)
	found := 0
	for _, command := range commands.FindAllStringSubmatch(usage, -1) {
		help := startCmd(t, nil, nil, command[1], "-h")
		help.wait(t, exitOK)
		for _, name := range durations.FindAllStringSubmatch(help.out.String(), -1) {
			found++
			// Flags are read in their order, so -h ends the command after the duration was parsed.
			startCmd(t, nil, nil, command[1], name[1], "7d", "-h").wait(t, exitOK)
			startCmd(t, nil, nil, command[1], name[1], "7", "-h").wait(t, exitUsage)
		}
	}
	if found < 17 {
		t.Errorf("found only %d flags with a duration", found)
	}
}
