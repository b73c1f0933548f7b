package refusals

// A Source passes a Tracker to a constructor whose Config is released, and so cannot have a field of an internal type.
// It is an optional interface of wsedge.Config.Registerer, httpapi.Config.Sessions and door.Config.Handler.
type Source interface {
	Refusals() *Tracker
}

// Refusals makes a Tracker its own Source.
func (t *Tracker) Refusals() *Tracker { return t }

// TrackerOf returns the Tracker of a Source. It is nil for the values of other modules, which cannot read a verdict.
func TrackerOf(value any) *Tracker {
	source, ok := value.(Source)
	if !ok {
		return nil
	}
	return source.Refusals()
}
