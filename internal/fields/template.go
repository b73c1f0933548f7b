package fields

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// This file parses the placeholders in the template of a mapping, such as ${key[0]}/${sent[desc]}/${key}.

// A Ref is what one placeholder of a template refers to.
type Ref struct {
	// Name is the part of the record. Its Path is empty for ${key} and for ${key[0]}.
	Name
	// Text is the name as the template writes it, without the direction.
	Text string
	// KeySegment is N for ${key[N]}, and otherwise NoSegment.
	KeySegment int
	// Direction is empty unless the placeholder sorts the lists.
	Direction Direction
}

// NoSegment is the KeySegment of a placeholder that does not select a segment of the key.
const NoSegment = -1

// IsWholeKey reports whether the placeholder stands for the record's whole key.
func (r Ref) IsWholeKey() bool { return r.In == Key && len(r.Path) == 0 && r.KeySegment == NoSegment }

var (
	placeholderPattern = regexp.MustCompile(`\$\{[^}]*\}`)
	keySegmentPattern  = regexp.MustCompile(`^key\[(0|[1-9][0-9]{0,2})\]$`)
	// directionPattern also matches misspelt directions, so that the error can show the right form.
	directionPattern = regexp.MustCompile(`(?i)\[\s*(asc|desc)([^\]]*)\]`)
)

// FindPlaceholders returns the start and the end of each placeholder in a template.
func FindPlaceholders(template string) [][]int {
	return placeholderPattern.FindAllStringIndex(template, -1)
}

// ParseRef parses the text between the braces of a placeholder. The error says what would be right.
func ParseRef(text string) (Ref, error) {
	name, direction, err := cutDirection(text)
	if err != nil {
		return Ref{}, err
	}
	ref := Ref{Text: name, KeySegment: NoSegment, Direction: direction}
	if match := keySegmentPattern.FindStringSubmatch(name); match != nil {
		ref.In = Key
		ref.KeySegment, _ = strconv.Atoi(match[1])
		return ref, nil
	}
	ref.Name, err = Parse(name)
	hasBrackets := strings.Contains(strings.ReplaceAll(name, Each, ""), "[")
	switch {
	case err != nil && hasBrackets && strings.HasPrefix(name, "key["):
		return ref, fmt.Errorf("${%s}: write ${key[0]} for the first segment of the key, ${key[1]} for the second, or ${key[asc]} to sort by the key", name)
	case err != nil && hasBrackets:
		return ref, fmt.Errorf("${%s}: %w. To sort by a field, write ${due[asc]} or ${due[desc]}", name, err)
	case err != nil:
		return ref, fmt.Errorf("${%s}: %w", name, err)
	case ref.In == Subject:
		return ref, errors.New("want ${key} for the record's key, or ${value.subject} for a field of the value")
	case name == "sub" || strings.HasPrefix(name, "claim."): // Permissions use these names.
		return ref, fmt.Errorf("a key is made from the record, not from a token: want a field such as ${customerId}, or ${value.%s} if it is called so", name)
	}
	return ref, nil
}

// cutDirection splits the text of a placeholder into a name and a direction, which may be empty.
func cutDirection(text string) (name string, direction Direction, err error) {
	match := directionPattern.FindStringSubmatch(text)
	if match == nil {
		return text, "", nil
	}
	name = strings.TrimSpace(directionPattern.ReplaceAllString(text, ""))
	direction = Direction("[" + strings.ToLower(match[1]) + intendedCollation(match[2]) + "]")
	if name == "" {
		return "", "", fmt.Errorf("${%s}: want a field before the direction, as in ${due%s}", text, direction)
	}
	if text != name+string(direction) {
		return "", "", fmt.Errorf("${%s}: write ${%s%s}. A direction is [asc] or [desc], once, at the end of the name; nulls always come last. "+
			"[asc:text] compares all values as text, and [asc:nocase] also ignores case and accents", text, name, direction)
	}
	return name, direction, nil
}

// intendedCollation returns the collation that the text after asc or desc probably means, or an empty string.
func intendedCollation(text string) string {
	text = strings.ToLower(text)
	switch {
	case strings.Contains(text, "case"):
		return collateNoCase
	case strings.Contains(text, "text"):
		return collateText
	}
	return ""
}

// A TemplateSegment is the part of a template between two slashes.
type TemplateSegment struct {
	Text string // as the template writes it
	Refs []Ref  // its placeholders; fixed text has none
}

// TemplateSegments splits the template of a valid mapping into its segments.
func TemplateSegments(template string) []TemplateSegment {
	segments := make([]TemplateSegment, 1)
	addText := func(text string) {
		pieces := strings.Split(text, "/")
		segments[len(segments)-1].Text += pieces[0]
		for _, piece := range pieces[1:] {
			segments = append(segments, TemplateSegment{Text: piece})
		}
	}
	at := 0
	for _, found := range FindPlaceholders(template) {
		addText(template[at:found[0]])
		at = found[1]
		ref, _ := ParseRef(template[found[0]+2 : at-1])
		last := &segments[len(segments)-1]
		last.Text += template[found[0]:at]
		last.Refs = append(last.Refs, ref)
	}
	addText(template[at:])
	return segments
}

// KeySegment returns segment n of a key, counted from 0, or nil if the key has fewer segments.
func KeySegment(key []byte, n int) []byte {
	for segment := range bytes.SplitSeq(key, []byte("/")) {
		if n == 0 {
			return segment
		}
		n--
	}
	return nil
}
