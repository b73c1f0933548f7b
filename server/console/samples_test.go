package console

import (
	"bytes"
	"strings"
	"testing"
)

func TestSampleSubjects(t *testing.T) {
	for want, keys := range map[string][][]byte{
		"/t/a /t/b /t/c":              bytes.Fields([]byte("a a b c d")),
		"/t/anna/* /t/anna/1 /t/bo/2": bytes.Fields([]byte("anna/1 bo/2 bo/3")),
		"/t /t/":                      {nil, {}, make([]byte, maxSampleKey+1)},
		"/t/%2A /t/%25%0A%FF":         {[]byte("*"), []byte("%\n\xff")},
	} {
		got := strings.Join(sampleSubjects("t", keys), " ")
		if got != want {
			t.Errorf("%q: %s, want %s", keys, got, want)
		}
	}
}
