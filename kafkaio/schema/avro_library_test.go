package schema

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/avro"

	"github.com/tidewire/tidewire/bridge"
)

// A sampler makes values for twmb/avro to encode, many of them at the limits of their types.
type sampler struct {
	*rand.Rand
	// losesBranch is set once a union has another branch that may give the JSON of the chosen one.
	losesBranch bool
	// hasTwoRecords is set once that other branch is a record, like the chosen one.
	hasTwoRecords bool
	namedUnions   bool
}

func anyOf[T any](s *sampler, from ...T) T { return from[s.IntN(len(from))] }

// sample returns a value of a type, and its JSON as docs/formats.md describes it. The JSON owes nothing to the reader.
func (s *sampler) sample(t *avroType) (value, asJSON any) {
	switch t.kind {
	case avroNull:
		return nil, nil
	case avroBoolean:
		b := s.IntN(2) == 1
		return b, b
	case avroFloat:
		f := anyOf(s, float32(s.special()), math.MaxFloat32, math.SmallestNonzeroFloat32, math.Float32frombits(s.Uint32()&^(1<<23)))
		return f, floatJSON(float64(f), f)
	case avroDouble:
		f := anyOf(s, s.special(), s.special(), math.Float64frombits(s.Uint64()&^(1<<52)))
		return f, floatJSON(f, f)
	case avroString:
		text := anyOf(s, anyOf(s, texts...), "\x00\"\\\u2028\U0001F600\uFFFD")
		return text, text
	case avroBytes, avroFixed:
		b := s.bytes(map[avroKind]int{avroBytes: s.IntN(5), avroFixed: t.size}[t.kind])
		return b, base64.StdEncoding.EncodeToString(b)
	case avroUUID, avroTextUUID:
		b := s.bytes(16)
		text := fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
		return text, text
	case avroDecimal, avroFixedDecimal:
		largest, _ := new(big.Int).SetString(strings.Repeat("9", t.precision), 10)
		n := anyOf(s, largest, new(big.Int).Neg(largest), big.NewInt(0), big.NewInt(-128), big.NewInt(128), big.NewInt(s.Int64N(19999)-9999))
		r := new(big.Rat).SetFrac(n, big.NewInt(int64(math.Pow10(t.scale))))
		return r, r.FloatString(t.scale)
	case avroEnum:
		symbol := strings.Trim(anyOf(s, t.symbols...), `"`)
		return symbol, symbol
	case avroArray:
		values, list := []any{}, []any{}
		for range s.IntN(3) {
			v, j := s.sample(t.elements)
			values, list = append(values, v), append(list, j)
		}
		return values, list
	case avroMap, avroRecord:
		values, object := map[string]any{}, map[string]any{}
		for _, f := range t.fields {
			values[f.plain], object[f.plain] = s.sample(f.avroType)
		}
		if t.kind == avroMap && s.IntN(4) > 0 { // With one entry, the library's order is not random.
			key := anyOf(s, "a", "", "é", "int", typeField)
			values[key], object[key] = s.sample(t.elements)
		}
		return values, object
	case avroUnion:
		return s.branch(t)
	}
	return s.wholeNumber(t)
}

func (s *sampler) branch(t *avroType) (value, asJSON any) {
	chosen := anyOf(s, t.branches...)
	value, asJSON = s.sample(chosen)
	isNamed := t.namesRecords && chosen.kind == avroRecord
	if isNamed {
		asJSON.(map[string]any)[typeField] = chosen.name
	}
	for _, other := range t.branches {
		if other != chosen && !isNamed && mayLookAlike(chosen, other, asJSON) {
			s.losesBranch = true
			s.hasTwoRecords = s.hasTwoRecords || other.kind == avroRecord && !s.namedUnions && countRecords(t) > 1
		}
	}
	if chosen.kind == avroNull {
		return nil, nil
	}
	return map[string]any{chosen.name: value}, asJSON
}

func countRecords(union *avroType) (n int) {
	for _, b := range union.branches {
		if b.kind == avroRecord {
			n++
		}
	}
	return n
}

// mayLookAlike reports whether another type has values of the same JSON type as one of the chosen type.
func mayLookAlike(chosen, other *avroType, asJSON any) bool {
	switch asJSON.(type) {
	case map[string]any:
		return other.kind == avroMap || other.kind == avroRecord && (chosen.kind == avroMap || len(chosen.fields) == len(other.fields))
	case json.Number:
		return other.kind >= avroInt && other.kind <= avroDouble
	case string:
		return other.kind > avroLong && other.kind != avroRecord && other.kind != avroArray && other.kind != avroMap
	}
	return false
}

func (s *sampler) wholeNumber(t *avroType) (value, asJSON any) {
	n := anyOf(s, 0, -1, math.MaxInt64, math.MinInt64, 1<<53+1, 1700000000000, int64(s.Uint64())>>s.IntN(64))
	if t.base == avroInt {
		n = anyOf(s, 0, math.MaxInt32, math.MinInt32, -719529, int64(int32(n)))
	}
	const stamp = "2006-01-02T15:04:05."
	switch t.kind {
	case avroDate:
		asJSON = time.Date(1970, 1, 1+int(n), 0, 0, 0, 0, time.UTC).Format(time.DateOnly)
	case avroTimeMillis:
		n = anyOf(s, 0, 86_399_999, s.Int64N(86_400_000))
		asJSON = time.UnixMilli(n).UTC().Format("15:04:05.000")
	case avroTimeMicros:
		n = anyOf(s, 0, 86_399_999_999, s.Int64N(86_400_000_000))
		asJSON = time.UnixMicro(n).UTC().Format("15:04:05.000000")
	case avroTimestampMillis, avroLocalTimestampMillis:
		asJSON = time.UnixMilli(n).UTC().Format(stamp + "000")
	case avroTimestampMicros, avroLocalTimestampMicros:
		asJSON = time.UnixMicro(n).UTC().Format(stamp + "000000")
	case avroTimestampNanos, avroLocalTimestampNanos:
		asJSON = time.Unix(0, n).UTC().Format(stamp + "000000000")
	default:
		asJSON = json.Number(strconv.FormatInt(n, 10))
	}
	if t.kind >= avroTimestampMillis && t.kind <= avroTimestampNanos {
		asJSON = asJSON.(string) + "Z"
	}
	if t.base == avroInt {
		return int32(n), asJSON
	}
	return n, asJSON
}

func (s *sampler) special() float64 {
	javasNaN := math.Float64frombits(0x7ff8 << 48)
	return anyOf(s, 0, math.Copysign(0, -1), javasNaN, math.Inf(1), math.Inf(-1), 0.1, 7, 1e20, 1e21, 1e-7, 1<<63, math.MaxFloat64, math.SmallestNonzeroFloat64)
}

func (s *sampler) bytes(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(s.Uint32())
	}
	return b
}

// floatJSON returns what encoding/json writes for a float32 or float64, but with two digits in an exponent.
func floatJSON(f float64, ofItsSize any) any {
	if name, ok := map[string]string{"NaN": "NaN", "+Inf": "Infinity", "-Inf": "-Infinity"}[fmt.Sprint(f)]; ok {
		return name
	}
	text, _ := json.Marshal(ofItsSize)
	if digits, exponent, ok := strings.Cut(string(text), "e-"); ok {
		return json.Number(fmt.Sprintf("%se-%02s", digits, exponent))
	}
	return json.Number(text)
}

// A record that twmb/avro writes gives the JSON of its value, and publishing that JSON gives the record's bytes again.
// If JSON cannot say which branch of a union a value has, the bytes may differ, but must give the same JSON.
func TestAvroAgreesWithTheLibrary(t *testing.T) {
	// The clock stands still, so that a busy machine does not use up the budget of a publish.
	synctest.Test(t, func(t *testing.T) {
		const seeds = 10_000
		identical := 0
		for seed := range uint64(seeds) {
			if checkWithLibrary(t, seed) {
				identical++
			}
		}
		if identical < seeds*9/10 {
			t.Errorf("only %d of %d records were published with the same bytes", identical, seeds)
		}
	})
}

func checkWithLibrary(t *testing.T, seed uint64) (isIdentical bool) {
	s := &sampler{Rand: rand.New(rand.NewPCG(seed, 0)), namedUnions: seed%2 == 1}
	text, _ := json.Marshal((&chooser{left: s.bytes(150)}).schema(new([]string), 0))
	failIf := func(isWrong bool, what ...any) {
		if isWrong {
			t.Helper()
			t.Fatalf("seed %d, %s: %s", seed, text, fmt.Sprintln(what...))
		}
	}
	library := avro.MustParse(string(text))
	plain, err := NewPlain(bridge.Schema{Text: string(text)}, s.namedUnions)
	failIf(err != nil, err)
	root, _ := newAvro(plain.schema, false)
	value, want := s.sample(root)
	record, err := library.Encode(value)
	failIf(err != nil, "the library refuses", value, err)

	got, err := plain.AppendJSON(nil, record)
	failIf(err != nil || !reflect.DeepEqual(decoded(t, got), want), "apps get", string(got), err, "want", want)

	published, err := plain.Encode(got)
	if err != nil && s.hasTwoRecords && errors.As(err, new(errEither)) {
		return false // The publisher must name the record, or the operator must set TIDEWIRE_SCHEMA_UNIONS=named.
	}
	failIf(err != nil, string(got), "is refused:", err)
	isIdentical = bytes.Equal(published, record)
	failIf(!isIdentical && !s.losesBranch, string(got), "gives", published, "want", record)
	again, err := plain.AppendJSON(nil, published)
	failIf(err != nil || !bytes.Equal(again, got), string(got), "comes back as", string(again), err)
	rest, err := library.Decode(published, new(any))
	failIf(err != nil || len(rest) > 0, "the library cannot read", published, err)

	if key, ok := bridge.KeyText(got); ok && len(key) > 0 {
		_, err := plain.EncodeKey(key)
		failIf(err != nil, "the key", string(key), "is refused:", err)
	}
	return isIdentical
}

// The generated schemas have none of these values, or the library writes them in another way.
func TestUnusualAvroCanBePublishedBack(t *testing.T) {
	withLength := func(b string) string { return string(binary.AppendVarint(nil, int64(len(b)))) + b }
	const records = `{"type":"record","name":"A","fields":[]},{"type":"record","name":"B","fields":[]}`
	for _, c := range []struct{ schema, record, published string }{ // Without published, it is the record.
		{`"string"`, withLength("a\xff"), withLength("a\uFFFD")},
		{`{"type":"map","values":"null"}`, "\x02\x02\xff\x00", "\x02\x06\uFFFD\x00"},
		{`{"type":"bytes","logicalType":"decimal","precision":1000,"scale":768}`, withLength(strings.Repeat("\x12", 415)), ""},
		{`{"type":"bytes","logicalType":"decimal"}`, withLength(strings.Repeat("\x92", 17_000)), ""},
		{`{"type":"fixed","name":"F","size":1,"logicalType":"decimal"}`, "\x80", ""},
		{`{"type":"bytes","logicalType":"big-decimal"}`, withLength("\x02\x01\x80\x0c"), ""},
		{`[` + records + `,{"type":"map","values":"string"}]`, "\x04\x00", ""},
		{`[` + records + `,{"type":"map","values":"string"}]`, "\x04\x04\x0a@type\x02A\x02x\x00\x00", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			plain, err := NewPlain(bridge.Schema{Text: c.schema}, true)
			if err != nil {
				t.Fatal(err)
			}
			got, err := plain.AppendJSON(nil, []byte(c.record))
			if err != nil {
				t.Fatalf("%s: %v", c.schema, err)
			}
			if published, err := plain.Encode(got); string(published) != cmp.Or(c.published, c.record) {
				t.Errorf("%s: %.80s gives %.80q, %v", c.schema, got, published, err)
			}
		})
	}
}

func TestVeryLongDecimalIsRefusedBeforeItIsParsed(t *testing.T) {
	_, err := writerFor(t, bridge.Schema{Text: money})([]byte(strings.Repeat("9", 100_000)))
	if err == nil || err.Error() != string(errTooMuch) {
		t.Errorf("got %v, want %v", err, errTooMuch)
	}
}
