package delivery

import "sync/atomic"

// Usage is what a group of subscribers has and gets.
type Usage struct {
	Subscriptions int64
	Delivered     int64 // messages
	Bytes         int64 // of messages, including frame headers
	Blocked       int64 // connections whose client takes no data
}

// A splitCounter counts the console apart, because what an operator tries there says nothing about the apps.
type splitCounter struct{ apps, console atomic.Int64 }

func (c *splitCounter) add(s *Subscriber, n int64) {
	if s.IsConsole {
		c.console.Add(n)
	} else {
		c.apps.Add(n)
	}
}

// addTo adds the whole count to all, and the count without the console to apps.
func (c *splitCounter) addTo(all, apps *int64) {
	n := c.apps.Load()
	*apps += n
	*all += n + c.console.Load()
}
