package fields

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

func segmentOf(value string, d Direction) string {
	segment, _ := AppendSortable(nil, []byte(value), d)
	return string(segment)
}

// goldenSegments returns the lines of testdata/sortable.txt. Each has a value, and its ascending and descending
// segments.
func goldenSegments(t testing.TB) (lines [][]string) {
	text, err := os.ReadFile("testdata/sortable.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if line[0] != '#' {
			lines = append(lines, strings.Split(strings.TrimSpace(line), "\t"))
		}
	}
	return lines
}

// Subjects and page tokens are stored, and nodes of different releases serve one list.
func TestSortableEncodingIsFrozen(t *testing.T) {
	lines := goldenSegments(t)
	for i, line := range lines {
		if up, down := segmentOf(line[0], Ascending), segmentOf(line[0], Descending); up != line[1] || down != line[2] {
			t.Errorf("%s has the segments %s and %s, but releases make %s and %s", line[0], up, down, line[1], line[2])
		}
		if i > 0 && line[1] < lines[i-1][1] {
			t.Errorf("%s comes before %s", line[0], lines[i-1][0])
		}
	}
}

func TestSortableTruncatesLongValues(t *testing.T) {
	for _, c := range []struct {
		fill  string
		limit int
	}{{"7", 100}, {"x", 64}} {
		segment := func(same int, rest string) string {
			return segmentOf(`"`+strings.Repeat(c.fill, same)+rest+`"`, Ascending)
		}
		if segment(c.limit-1, "1") >= segment(c.limit-1, "2") || segment(c.limit, "1") != segment(c.limit, "2") {
			t.Errorf("of %s…, not exactly the first %d count", c.fill, c.limit)
		}
	}
}

// checkPair checks that the segments of a and b compare as want says: -1, 0 or 1.
func checkPair(t *testing.T, a, b string, want int) {
	t.Helper()
	for d, sign := range map[Direction]int{Ascending: 1, Descending: -1} {
		first, second := segmentOf(a, d), segmentOf(b, d)
		if got := strings.Compare(first, second); got != want*sign {
			t.Fatalf("%s: %s (%s) and %s (%s) compare as %d, want %d", d, a, first, b, second, got, want*sign)
		}
		if want != 0 && (strings.HasPrefix(first, second) || strings.HasPrefix(second, first)) {
			t.Fatalf("%s: one of %s and %s begins with the other, so the rest of the key would decide", d, first, second)
		}
		if first >= NullSegment || !segmentForm.MatchString(first) {
			t.Fatalf("%s: %s has the segment %q", d, a, first)
		}
	}
}

var segmentForm = regexp.MustCompile(`^[a-z0-9-]{1,130}$`)

func TestSortableNumbersAgainstFractions(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	digits := func() string { // Only three different digits are used, so that many numbers are equal or share a prefix.
		text := make([]byte, 1+random.IntN([]int{2, 2, 25}[random.IntN(3)]))
		for i := range text {
			text[i] = "0019"[random.IntN(4)]
		}
		return string(text)
	}
	oneOf := func(texts ...string) string { return texts[random.IntN(len(texts))] }
	for range 10000 {
		start := oneOf("", "-") + digits()
		var texts [2]string
		var values [2]big.Rat
		for i := range texts {
			texts[i] = oneOf(start, oneOf("", "-")+digits()) + oneOf("", "."+digits()) + oneOf("", "", fmt.Sprint("e", random.IntN(241)-120))
			if _, ok := values[i].SetString(texts[i]); !ok {
				t.Fatalf("%s is no number", texts[i])
			}
		}
		checkPair(t, `"`+texts[0]+`"`, `"`+texts[1]+`"`, values[0].Cmp(&values[1]))
	}
}

func TestSortableTimesAgainstPackageTime(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	upTo := func(bits int) int64 { return random.Int64N(1<<random.IntN(bits)) * int64(1-2*random.IntN(2)) }
	written := func(at time.Time) string {
		zone := time.FixedZone("", (random.IntN(97)-48)*15*60)
		return at.In(zone).Format(`"` + time.RFC3339Nano + `"`)
	}
	for range 10000 {
		a := time.Unix(upTo(42), upTo(31))
		b := a.Add(time.Duration(upTo(62)))
		checkPair(t, written(a), written(b), a.Compare(b))
	}
}

// naiveCompare implements the order that docs/reference/subjects.md describes. ok is false if a value has no
// order, or is too long.
func naiveCompare(a, b string) (order int, ok bool) {
	type parsed struct {
		kind   int
		number Number
		time   Time
		text   string
	}
	var both [2]parsed
	for i, value := range []string{a, b} {
		text := string(Unwrap([]byte(value)))
		quoted := text[0] == '"'
		if quoted {
			text = string(content([]byte(text)))
		}
		if len(text) > maxSortBytes || IsPlaceholder([]byte(text)) || !quoted && strings.ContainsAny(text[:1], "n{[") {
			return 0, false
		}
		number, isNumber := ParseNumber([]byte(text))
		infinity, isInfinity := ParseInfinity([]byte(text))
		at, isTime := ParseTime([]byte(text))
		switch {
		case isNumber:
			both[i] = parsed{kind: 1, number: number}
		case !quoted:
			both[i] = parsed{kind: 0, text: text}
		case isInfinity:
			both[i] = parsed{kind: 1, number: infinity}
		case text == "NaN" || text == "NAN":
			both[i] = parsed{kind: 2}
		case isTime:
			both[i] = parsed{kind: 3, time: at}
		default:
			both[i] = parsed{kind: 4, text: text}
		}
	}
	x, y := both[0], both[1]
	return cmp.Or(cmp.Compare(x.kind, y.kind), x.number.Compare(&y.number), x.time.Compare(y.time), strings.Compare(x.text, y.text)), true
}

func FuzzSortable(f *testing.F) {
	lines := goldenSegments(f)
	for i, line := range lines {
		f.Add(line[0], lines[(i+1)%len(lines)][0])
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		if !json.Valid([]byte(a)) || !json.Valid([]byte(b)) {
			return
		}
		a, b = strings.TrimSpace(a), strings.TrimSpace(b)
		if segment := segmentOf(a, Descending); !segmentForm.MatchString(segment) {
			t.Fatalf("%s has the segment %q", a, segment)
		}
		if want, ok := naiveCompare(a, b); ok {
			checkPair(t, a, b, want)
		}
	})
}
