package wire

import (
	"errors"
	"slices"
)

// A connection that is refused or closed looks the same whether a setting is wrong or the broker is down. So advice
// about settings is given only for an address that has never worked.

// maxWorked limits the remembered addresses, because Kafka chooses them.
const maxWorked = 1024

// A setupError has advice that presumes a wrong setting.
type setupError struct {
	advised error
	plain   error // It is the same failure without the advice.
}

func (e *setupError) Error() string { return e.advised.Error() }
func (e *setupError) Unwrap() error { return e.advised }

// fitAdvice records the result of a connection attempt, and returns its error without advice that cannot apply.
func (c *Client) fitAdvice(addr string, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	hasWorked := slices.Contains(c.worked, addr)
	if err == nil && !hasWorked && len(c.worked) < maxWorked {
		c.worked = append(c.worked, addr)
	}
	setup, presumesSetting := errors.AsType[*setupError](err)
	if presumesSetting && hasWorked {
		return setup.plain
	}
	return err
}

// hasReachedLoopback reports whether a broker has answered on the loopback interface, on any port.
func (c *Client) hasReachedLoopback() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.worked, isLoopback)
}
