package bridge_test

import (
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/internal/timesearch"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// The bridge looks for these interfaces at run time, so a changed signature would silently turn a feature off. They are
// checked here because the adapters cannot import the packages that declare them.
var (
	_ replica.TopicAccess       = (*kafkaio.Topics)(nil)
	_ state.TransactionReader   = (*kafkaio.Offsets)(nil)
	_ timesearch.NewestFinder   = (*kafkaio.Offsets)(nil)
	_ replica.ProjectingEncoder = (*native.FrameEncoder)(nil)
	_ state.SettingsEncoder     = (*native.FrameEncoder)(nil)
)
