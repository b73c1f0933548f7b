package httpapi

import "github.com/tidewire/tidewire/wsedge/delivery"

// The API looks for these interfaces in its Records at run time, so a changed signature would silently turn a feature off.
var (
	_ laggingRecords = (*delivery.Service)(nil)
	_ timedRecords   = (*delivery.Service)(nil)
	_ pagedRecords   = (*delivery.Service)(nil)
	_ warningRecords = (*delivery.Service)(nil)
)
