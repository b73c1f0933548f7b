package refusals

// A Source is the optional interface of a wsedge.Config.Registerer that has the Tracker for the server's refusals.
type Source interface {
	Refusals() *Tracker
}
