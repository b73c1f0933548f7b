package fields

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestCollations(t *testing.T) {
	for collation, values := range map[string][]string{
		collateText:   {`""`, `"007"`, `"09:30"`, `10`, `"1e5"`, `"1f"`, `"2"`, `4`, `"Ben"`, `"NaN"`, `"adam"`, `false`, `"null"`, `true`, `"Ärzte"`},
		collateNoCase: {`"10"`, `"9"`, `"adam"`, `"Ärzte"`, `"Ben"`, `"E\u0301mile"`, `"eva"`, `"Łukasz"`, `"Straße"`, `"strasser"`, `"Zoe"`, `"άλφα"`, `"Βήτα"`, `"анна"`, `"Борис"`},
	} {
		up, down := Direction("[asc"+collation+"]"), Direction("[desc"+collation+"]")
		for i := 1; i < len(values); i++ {
			a, b := values[i-1], values[i]
			if segmentOf(a, up) >= segmentOf(b, up) || segmentOf(a, down) <= segmentOf(b, down) {
				t.Errorf("%s: %s is not before %s", collation, a, b)
			}
		}
		for _, value := range []string{``, `null`, `[1]`, `{}`, `"` + Placeholder + `"`} {
			if segmentOf(value, up) != NullSegment || segmentOf(value, down) != NullSegment {
				t.Errorf("%s: %s does not come last", collation, value)
			}
		}
	}
}

// Subjects and page tokens are stored, so the segment of no character may ever change.
func TestFoldingIsFrozen(t *testing.T) {
	hash := sha256.New()
	var segment []byte
	for r := range rune(0x20000) { // Only Unicode's first two planes have letters with a case.
		segment, _ = AppendSortableText(segment[:0], utf8.AppendRune(nil, r), "[asc:nocase]")
		hash.Write(segment)
	}
	const released = "5e005fa2e2d2afd849467e6e026ca8c391ba0c95bd79f6f147c2c840f2123228"
	if got := fmt.Sprintf("%x", hash.Sum(nil)); got != released {
		t.Errorf("the segments have the hash %s, want %s", got, released)
	}
}

func TestFoldingAgainstPackageUnicode(t *testing.T) {
	fold := func(r rune) string { return string(appendFolded(nil, utf8.AppendRune(nil, r), maxSortBytes)) }
	for _, block := range [][2]rune{{0, 0x24f}, {0x386, 0x3ce}, {0x400, 0x556}, {0x1e00, 0x1eff}} {
		for r := block[0]; r <= block[1]; r++ {
			if lower := unicode.ToLower(r); fold(r) != fold(lower) {
				t.Errorf("%c becomes %s, but %c becomes %s", r, fold(r), lower, fold(lower))
			}
		}
	}
}

// naiveFold is appendFolded without a limit, for valid UTF-8.
func naiveFold(text string) string {
	var out strings.Builder
	for _, r := range text {
		switch result, changes := folded[r]; {
		case changes:
			out.WriteString(result)
		case r < utf8.RuneSelf:
			out.WriteString(strings.ToLower(string(r)))
		case r < 0x300 || r > 0x36f:
			out.WriteRune(r)
		}
	}
	return out.String()
}

// checkCollatedPair compares the segments of two texts with the order of the texts themselves.
func checkCollatedPair(t *testing.T, a, b string) {
	t.Helper()
	for collation, prepare := range map[string]func(string) string{collateText: strings.Clone, collateNoCase: naiveFold} {
		x, y := prepare(a), prepare(b)
		want := strings.Compare(x[:min(len(x), maxSortBytes)], y[:min(len(y), maxSortBytes)])
		for word, sign := range map[string]int{"[asc": 1, "[desc": -1} {
			d := Direction(word + collation + "]")
			first, firstKind := AppendSortableText(nil, []byte(a), d)
			second, secondKind := AppendSortableText(nil, []byte(b), d)
			// What follows a segment in a key must matter only among equal values.
			got := slices.Compare(first, second)
			withRest := strings.Compare(string(first)+"/\xff", string(second)+"/")
			if got != want*sign || want != 0 && withRest != got || !segmentForm.Match(first) || string(first) >= NullSegment {
				t.Fatalf("%s: %q (%s) and %q (%s) compare as %d, want %d", d, a, first, b, second, got, want*sign)
			}
			if got == 0 && a != b && firstKind.IsExact() && secondKind.IsExact() {
				t.Fatalf("%s: %q and %q are exact, and have the same segment", d, a, b)
			}
		}
	}
}

func TestCollationsAgainstNaiveComparison(t *testing.T) {
	random := rand.New(rand.NewPCG(5, 6))
	letters := []rune("aAäÄsSßzZ19e./\x00\u0301Σς漢😀")
	text := func(length int) string {
		runes := make([]rune, length)
		for i := range runes {
			runes[i] = letters[random.IntN(len(letters))]
		}
		return string(runes)
	}
	for range 5000 {
		start := text(random.IntN(2) * random.IntN(50))
		checkCollatedPair(t, start+text(random.IntN(4)), start+text(random.IntN(4)))
	}
}

func FuzzCollations(f *testing.F) {
	f.Add("Ärzte", "adam")
	f.Add("1e5", "1f")
	f.Add(strings.Repeat("ß", 32), strings.Repeat("S", 65))
	f.Fuzz(func(t *testing.T, a, b string) {
		if segment, _ := AppendSortableText(nil, []byte(a), "[desc:nocase]"); !segmentForm.Match(segment) {
			t.Fatalf("%q has the segment %q", a, segment)
		}
		if utf8.ValidString(a) && utf8.ValidString(b) && !IsPlaceholder([]byte(a)) && !IsPlaceholder([]byte(b)) {
			checkCollatedPair(t, a, b)
		}
	})
}

// Rules rely on this: values that share a segment and are both exact are the same value.
func TestExactValuesDoNotShareASegment(t *testing.T) {
	digits, letters := strings.Repeat("7", maxSortDigits), strings.Repeat("x", maxSortBytes)
	for _, group := range [][]string{
		{`null`, ``, `[]`, `{}`, `{"$date":null}`, `"` + Placeholder + `"`},
		{`"7"`, `"007"`, `"+7"`, `"7."`, `"7.0"`, `"7e0"`, `"70E-1"`},
		{`"-0.5"`, `"-.5"`, `"-0.50"`},
		{`"0"`, `"-0"`, `"00"`, `"0e1234"`},
		{`0.` + digits, `0.` + digits + `1`, `"0.` + digits + `2"`},
		{`"` + letters + `"`, `"` + letters + `a"`},
		{`""`, `"\ud800"`},
		{`"\ufffd\n"`, "\"\xff\\n\""},
		{`"09:30:00.123456789"`, `"09:30:00.1234567891"`},
	} {
		for i, value := range group {
			segment, kind := AppendSortable(nil, []byte(value), Ascending)
			if string(segment) != segmentOf(group[0], Ascending) || kind.IsExact() != (i == 0) {
				t.Errorf("%s has the segment %s and the kind %d", value, segment, kind)
			}
		}
	}
}

func TestHugeExponentIsNotExact(t *testing.T) {
	if _, kind := AppendSortable(nil, []byte("1e99999999999999999999"), Ascending); kind.IsExact() {
		t.Error("a number whose exponent is clamped counts as exact")
	}
}

func FuzzExactSegments(f *testing.F) {
	f.Add(`"7"`, `7.0`)
	f.Add(`"1.1"`, `"1.10"`)
	f.Fuzz(func(t *testing.T, a, b string) {
		var x, y any
		if json.Unmarshal([]byte(a), &x) != nil || json.Unmarshal([]byte(b), &y) != nil {
			return
		}
		a, b = strings.TrimSpace(a), strings.TrimSpace(b)
		first, firstKind := AppendSortable(nil, []byte(a), Ascending)
		second, secondKind := AppendSortable(nil, []byte(b), Ascending)
		isTime := firstKind == KindTimestamp || firstKind == KindTimeOfDay
		if string(first) != string(second) || !firstKind.IsExact() || !secondKind.IsExact() || isTime || a[0] == '{' || b[0] == '{' {
			return
		}
		isEqual := x == y
		if firstKind == KindNumber && (a[0] != '"' || b[0] != '"') {
			p, okP := new(big.Rat).SetString(strings.Trim(a, `"`))
			q, okQ := new(big.Rat).SetString(strings.Trim(b, `"`))
			isEqual = !okP || !okQ || p.Cmp(q) == 0
		}
		if !isEqual {
			t.Fatalf("%s and %s are exact, and have the same segment", a, b)
		}
	})
}
