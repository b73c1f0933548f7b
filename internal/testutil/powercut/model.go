package powercut

// A Model knows the values that something on a disk may have after a loss of power, for each step.
// One goroutine at a time may use it, and must not change the values.
type Model[T any] struct {
	disk    *Disk
	allowed []allowance[T]
}

// An allowance holds for the steps [from, until).
type allowance[T any] struct {
	value       T
	from, until int
}

// NewModel returns a model that has had one value from the first step on.
func NewModel[T any](d *Disk, value T) *Model[T] {
	return &Model[T]{d, []allowance[T]{{value, 0, never}}}
}

// May allows one more value from now on. A test calls it before the code begins to write that.
func (m *Model[T]) May(value T) {
	m.allowed = append(m.allowed, allowance[T]{value, m.disk.Now(), never})
}

// Must allows only one value from now on. A test calls it when the code has confirmed that.
func (m *Model[T]) Must(value T) {
	now := m.disk.Now()
	for i := range m.allowed {
		m.allowed[i].until = min(m.allowed[i].until, now)
	}
	m.allowed = append(m.allowed, allowance[T]{value, now, never})
}

// At returns the values that are allowed after a step. The first is the confirmed one.
func (m *Model[T]) At(step int) (values []T) {
	for _, a := range m.allowed {
		if a.from <= step && step < a.until {
			values = append(values, a.value)
		}
	}
	return values
}
