package tidewiretest

import "fmt"

// hold keeps a key until the client lets go or its connection ends. Any topic takes holds.
func (c *conn) hold(op *Op) {
	value := op.value()
	if value == nil {
		c.letGo(op.Subject)
		c.write(object{"op": "held", "id": op.ID})
		return
	}
	full := fmt.Sprintf("%s/%s.%d", op.Subject, c.node.Name, c.number)
	c.held[op.Subject] = full
	c.node.cluster.append(Record{Subject: full, Value: value})
	c.write(object{"op": "held", "id": op.ID, "subject": full})
}

func (c *conn) letGo(subject string) {
	if full, ok := c.held[subject]; ok {
		delete(c.held, subject)
		c.node.cluster.AppendRaw(full, 0, `"null":true`)
	}
}
