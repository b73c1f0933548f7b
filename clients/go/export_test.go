package tidewire

// Requests returns the message ids of the running requests, the oldest first.
func (c *Client) Requests() (queued, sent []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	queued, sent = []string{}, []string{}
	for _, r := range c.requests.running {
		if r.sent.Load() {
			sent = append(sent, r.mid)
		} else {
			queued = append(queued, r.mid)
		}
	}
	return queued, sent
}
