package nodetest

import (
	"regexp"
	"strings"
	"testing"
)

// advice matches the warnings that tell a program to change its subject or its filter.
var advice = regexp.MustCompile(`(?i)\b(subjects?|filters?)\b`)

// WantNoAdvice returns a listener for the warnings of a correct program. It fails the test for one about a subject or a
// filter. Others, as that a topic does not exist yet, describe what the test has done to the cluster.
func WantNoAdvice(t testing.TB) func(warning string) {
	return func(warning string) {
		if advice.MatchString(warning) {
			t.Errorf("a correct program got the warning: %s", warning)
		}
	}
}

// WantNoAdviceIn is WantNoAdvice for what a program has printed whose client has no listener.
func WantNoAdviceIn(t testing.TB, printed string) {
	for line := range strings.Lines(printed) {
		if strings.HasPrefix(line, "tidewire: ") || strings.HasPrefix(line, "tidectl: warning: ") {
			WantNoAdvice(t)(line)
		}
	}
}
