package fields

// A Kind is the type of the value from which a sort segment was built. The segment alone does not show it: null, a
// missing field and an array all give NullSegment. Indexes store kinds, so their numbers must not change.
type Kind uint8

const (
	KindUnknown Kind = iota // The row was indexed by a release that stored no kinds.
	KindNull
	KindMissing
	KindArray
	KindObject
	KindPlaceholder
	KindBoolean
	KindNumber
	KindNonFinite // The value is NaN or an infinity, which columns of numbers and of times may have.
	KindTimeOfDay
	KindTimestamp
	KindText

	// Lossy is added to a kind if a different value can make the same segment. Examples are a text that was
	// truncated, and the text "007", which sorts as the number 7.
	Lossy Kind = 1 << (KindBits - 1)
)

// KindBits is how many bits a Kind needs.
const KindBits = 5

// Base returns the kind without Lossy.
func (k Kind) Base() Kind { return k &^ Lossy }

// HasOrder reports whether values of this kind sort by their value. All others come last.
func (k Kind) HasOrder() bool { return k.Base() >= KindBoolean }

// IsExact reports whether the segment identifies the value: two exact values with the same segment are equal. Of the
// values that give NullSegment, only null is exact.
func (k Kind) IsExact() bool { return k == KindNull || k.HasOrder() && k&Lossy == 0 }

var kindNames = map[Kind]string{
	KindNull:        "null",
	KindMissing:     "missing",
	KindArray:       "an array",
	KindObject:      "an object",
	KindPlaceholder: "Debezium's placeholder",
	KindBoolean:     "a boolean",
	KindNumber:      "a number",
	KindNonFinite:   "NaN or infinite",
	KindTimeOfDay:   "a time of day",
	KindTimestamp:   "a time",
	KindText:        "a text",
}

// String returns words that complete the sentence "The field is …".
func (k Kind) String() string {
	if name, ok := kindNames[k.Base()]; ok {
		return name
	}
	return "of an unknown kind"
}
