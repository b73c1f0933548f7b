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

// LastInTurn returns the reply subject of the request whose turn comes last, if so many wait and none is urgent.
func (c *Client) LastInTurn(count int) string {
	q := c.requests.watches
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.all) != count || len(q.urgent) > 0 || len(q.others) == 0 {
		return ""
	}
	return q.others[len(q.others)-1].reply
}
