package protocol

import (
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// The grammar of subjects has its own package, so that package auth, which reads subjects in
// tokens, need not import this one.
type Subject = subject.Subject

const (
	NullSubject   = subject.NullKey
	KeySubject    = subject.OneKey
	TopicPattern  = subject.WholeTopic
	PrefixPattern = subject.KeyPrefix
)

// ParseSubject reads a subject or pattern. The error is an *Error with code bad_subject that says
// what would be right.
func ParseSubject(text string) (Subject, error) {
	s, err := subject.Parse(text)
	if err != nil {
		return Subject{}, BadSubject(err.Error() + patternAdvice(text))
	}
	return s, nil
}

// patternAdvice continues the error for an invalid subject that may be meant to select many records.
func patternAdvice(text string) string {
	if strings.HasPrefix(text, "/") && !strings.ContainsAny(text, "*#+>,") {
		return ""
	}
	return "; to read all records of one topic write /topic/*, and for the keys that begin with a/ write /topic/a/*. There are no other wildcards, and no lists: select among those records with a filter on a field, or in your app"
}

// AppendKeyText appends a key as it is written in a subject.
func AppendKeyText(dst, key []byte) []byte { return subject.AppendKey(dst, key) }

// PartitionsOf returns the partitions of a topic that may have records of a subject.
func PartitionsOf(s *Subject, view bridge.TopicView) []int32 {
	if s.Kind == KeySubject && !view.Scattered {
		return []int32{bridge.PartitionFor(s.Key, view.Partitions)}
	}
	all := make([]int32, view.Partitions)
	for p := range all {
		all[p] = int32(p)
	}
	return all
}
