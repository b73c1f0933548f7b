package schema

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/protoschema"
)

// Schemas and values come from many sources, and reach code and libraries that were never tested
// with them. So all code that decodes, encodes, checks or describes them runs in contained, and
// uses a budget for each value.

// contained calls f, and returns an error if f panics. Schemas and values are in the nodes' logs: a
// panic that ends one node would end all of them, and again at each start.
func contained[T any](f func() (T, error)) (result T, err error) {
	defer func() {
		if p := recover(); p != nil {
			var none T
			if over, ok := p.(overBudget); ok {
				result, err = none, over
				return
			}
			result, err = none, fmt.Errorf("the library for such schemas failed: %v", p)
		}
	}()
	return f()
}

// containedReader wraps a reader's calls in contained.
type containedReader struct{ bridge.ValueReader }

var (
	_ port.RowReader = containedReader{}
	_ port.RowReader = (*avroType)(nil)
	_ port.RowReader = (*protobufReader)(nil)

	_ port.DecimalReader = containedReader{}
	_ port.DecimalReader = (*avroType)(nil)

	_ protoschema.ExtendedReader = containedReader{}
	_ protoschema.ExtendedReader = (*protobufReader)(nil)
)

// AppendJSON implements bridge.ValueReader.
func (r containedReader) AppendJSON(dst, value []byte) ([]byte, error) {
	return appendContained(r.ValueReader.AppendJSON, dst, value)
}

// AppendRow implements port.RowReader.
func (r containedReader) AppendRow(dst, value []byte) ([]byte, error) {
	if rows, ok := r.ValueReader.(port.RowReader); ok {
		return appendContained(rows.AppendRow, dst, value)
	}
	return r.AppendJSON(dst, value)
}

// ForLength implements port.DecimalReader.
func (r containedReader) ForLength(length port.DecimalLength) port.ValueReader {
	if decimals, ok := r.ValueReader.(port.DecimalReader); ok {
		if decided := decimals.ForLength(length); decided != nil {
			return containedReader{decided}
		}
	}
	return nil
}

// WithoutLength implements port.DecimalReader.
func (r containedReader) WithoutLength(value []byte) []byte {
	if decimals, ok := r.ValueReader.(port.DecimalReader); ok {
		return decimals.WithoutLength(value)
	}
	return nil
}

// ShowsMore implements protoschema.ExtendedReader.
func (r containedReader) ShowsMore() bool {
	extended, ok := r.ValueReader.(protoschema.ExtendedReader)
	return ok && extended.ShowsMore()
}

// AppendKeyJSON implements protoschema.ExtendedReader.
func (r containedReader) AppendKeyJSON(dst, key []byte) ([]byte, error) {
	return appendContained(func(dst, key []byte) ([]byte, error) { return protoschema.AppendKeyJSON(r.ValueReader, dst, key) }, dst, key)
}

func appendContained(decode func(dst, value []byte) ([]byte, error), dst, value []byte) ([]byte, error) {
	out, err := contained(func() ([]byte, error) { return decode(dst, value) })
	if err != nil {
		return dst, err
	}
	return out, nil
}

// A budget limits the work for one value. Steps and bytes depend only on the value, so that all
// nodes get the same result for a record. A publish also has a time limit.
type budget struct {
	// steps is the remaining work. A step is a schema, field or element that is examined, or some
	// bytes that are read again.
	steps int
	bytes int // how much longer the value may become, or how much more memory it may use

	time   time.Duration // remaining time; 0: no limit
	looked time.Time     // when the clock was last read
	look   int           // read the clock again when this many steps are left
}

const (
	// The limits for the JSON of a record. Field names can be longer than their values, and a few
	// bytes can claim any number of empty elements.
	maxGrowth  = 64
	minRoom    = 64 << 10
	wideRoom   = 8 << 20 // for more than this, only wideGrowth applies
	wideGrowth = 4       // bytes for each byte of the value
	// The limits for a publish.
	minSteps    = 100_000
	stepsAByte  = 20
	publishTime = time.Second
	// A budget reads the clock after this many steps. They never take longer than maxLook: if more
	// time has passed, the process was suspended, and only maxLook is counted.
	stepsALook = 1000
	maxLook    = 50 * time.Millisecond
)

// overBudget says which limit a value has exceeded. If a library calls our code and accepts no
// error, the code panics with it.
type overBudget string

const (
	errTooLong overBudget = "the value would become too long"
	errTooMuch overBudget = "the value takes too much work to process"
)

func (o overBudget) Error() string { return string(o) }

// roomFor returns how long the JSON of a record's value may become.
func roomFor(value []byte) int {
	return min(minRoom+maxGrowth*len(value), wideRoom+wideGrowth*len(value))
}

// forRecord returns the budget for decoding a record's value.
func forRecord(value []byte) *budget {
	room := roomFor(value)
	return &budget{steps: room, bytes: room}
}

// forPublish returns the budget for checking and encoding a publish.
func forPublish(json []byte) *budget {
	return &budget{
		steps: minSteps + stepsAByte*len(json), bytes: wideRoom + maxGrowth*len(json),
		time: publishTime, looked: time.Now(), look: minSteps + stepsAByte*len(json) - stepsALook,
	}
}

// spend subtracts steps and bytes from the budget. After an error, the work must stop.
func (b *budget) spend(steps, bytes int) error {
	b.steps -= steps
	b.bytes -= bytes
	switch {
	case b.bytes < 0:
		return errTooLong
	case b.steps < 0:
		return errTooMuch
	case b.time == 0 || b.steps > b.look:
		return nil
	}
	now := time.Now()
	b.time -= min(now.Sub(b.looked), maxLook)
	b.looked, b.look = now, b.steps-stepsALook
	if b.time <= 0 {
		b.steps = 0
		return errTooMuch
	}
	return nil
}
