package config

import (
	"time"

	"github.com/tidewire/tidewire/internal/wait"
)

// waitTime limits every wait for a condition. It is long because machines are shared. A wait ends
// as soon as its condition holds.
const waitTime = 60 * time.Second

// eventually waits for a condition.
var eventually = wait.Within(waitTime)
