package mapping

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/internal/fields"
)

// Kinds has the fields.Kind of each sort field of one row, the first field in the lowest bits. It is zero for a
// mapping that is not sorted. Indexes store it beside each key, so the layout must not change.
type Kinds uint64

// maxKinds is how many sort fields fit into the bits that an index stores. Later fields have KindUnknown.
const maxKinds = 11

func (k *Kinds) set(sortIndex int, kind fields.Kind) {
	if sortIndex < maxKinds {
		*k |= Kinds(kind) << (sortIndex * fields.KindBits)
	}
}

func (k Kinds) at(sortIndex int) fields.Kind {
	return fields.Kind(k >> (sortIndex * fields.KindBits) & (1<<fields.KindBits - 1))
}

// sharedKindCounts has the number of rows for each combination of kinds. Any goroutine may use it.
type sharedKindCounts struct {
	mu   sync.Mutex
	rows map[Kinds]int
}

// maxCombinations limits the memory of a sharedKindCounts. Further combinations are not counted.
const maxCombinations = 1024

func (c *sharedKindCounts) add(kinds Kinds) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rows == nil {
		c.rows = make(map[Kinds]int)
	}
	if c.rows[kinds] > 0 || len(c.rows) < maxCombinations {
		c.rows[kinds]++
	}
}

func (c *sharedKindCounts) snapshot() map[Kinds]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.rows)
}

// kindCounts has the number of rows for each kind of one sort field.
type kindCounts map[fields.Kind]int

func countKinds(rows map[Kinds]int, sortIndex int) kindCounts {
	counts := make(kindCounts)
	for kinds, n := range rows {
		counts[kinds.at(sortIndex)] += n
	}
	return counts
}

// only returns the counts of the kinds that pass a test.
func (c kindCounts) only(test func(fields.Kind) bool) kindCounts {
	some := maps.Clone(c)
	maps.DeleteFunc(some, func(kind fields.Kind, _ int) bool { return !test(kind) })
	return some
}

// byBase adds the counts of lossy kinds to those of their base kinds.
func (c kindCounts) byBase() kindCounts {
	merged := make(kindCounts)
	for kind, n := range c {
		merged[kind.Base()] += n
	}
	return merged
}

// String returns a text such as "a number in 4 rows, a text in 1 row".
func (c kindCounts) String() string {
	var texts []string
	merged := c.byBase()
	for _, kind := range slices.Sorted(maps.Keys(merged)) {
		unit := "rows"
		if merged[kind] == 1 {
			unit = "row"
		}
		texts = append(texts, fmt.Sprintf("%s in %d %s", kind, merged[kind], unit))
	}
	return strings.Join(texts, ", ")
}

// remedies says what the operator can do about values of these kinds, none of which is exact.
func (c kindCounts) remedies(p *templatePart) string {
	var texts []string
	for _, kind := range slices.Sorted(maps.Keys(c)) {
		if text := p.remedy(kind); !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, ". ")
}

func (p *templatePart) remedy(kind fields.Kind) string {
	switch kind.Base() {
	case fields.KindUnknown:
		return fmt.Sprintf("Write these rows again, and use one of the first %d sort fields", maxKinds)
	case fields.KindMissing:
		if p.from == fromHeader {
			return "A header is never null: use a field of the value"
		}
		return "Check the field's name. If the producer omits null fields, as Jackson's NON_NULL, Go's omitempty and Protobuf do, " +
			"let it write the null, or compare a field that every row has, such as a boolean"
	case fields.KindArray, fields.KindObject:
		return "Let the producer write a number or a text, such as an ISO time (in Jackson, disable WRITE_DATES_AS_TIMESTAMPS)"
	case fields.KindPlaceholder:
		return "For the placeholder, run ALTER TABLE … REPLICA IDENTITY FULL"
	}
	return "Sorting ignores a part of these values, such as the end of a long text: compare ${" + p.name + "} without a direction"
}
