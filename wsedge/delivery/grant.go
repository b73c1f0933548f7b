package delivery

// A grant says by which rule of flow control a flush may send records. Usually that is the window. While the client is
// unresponsive and the window is full, subscriptions that skip records and plain ones each have a rule of their own, so
// that neither kind can starve the other. Package flow explains those rules.
type grant uint8

const (
	byWindow grant = iota
	byFloor
	byBypass
)

func (g grant) covers(sub *Subscription) bool {
	return g == byWindow || sub.skipsRecords() == (g == byFloor)
}

// room returns how many bytes of records the next flush may send, and by which grant. Subscriber.mu is held.
func (s *Subscriber) room(now int64) (int, grant) {
	w := &s.pacer.flow
	if room := w.Room(now); room > 0 || !w.IsUnresponsive(now) {
		return room, byWindow
	}
	if room := w.FloorRoom(now); room > 0 && s.queue.hasActiveFor(byFloor) {
		return room, byFloor
	}
	if room := w.BypassRoom(now); room > 0 && s.queue.hasActiveFor(byBypass) {
		return room, byBypass
	}
	return 0, byWindow
}
