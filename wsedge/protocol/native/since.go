package native

import (
	"strconv"
	"time"

	"github.com/tidewire/tidewire/wsedge/protocol"
)

// decodeSince decodes since, which is a string or a number, after all other fields of a sub.
func decodeSince(op *protocol.Op, value []byte) {
	if value == nil {
		return
	}
	text, err := stringField("since", value, false)
	if err != nil {
		text = string(value)
	}
	op.SetStartTime(text, time.Now())
}

func appendReach(dst []byte, reach protocol.Reach) []byte {
	if reach.IsSet {
		dst = appendNumber(dst, "since", reach.Complete)
	}
	if reach.Limited != "" {
		dst = appendField(dst, "since_limited", reach.Limited)
	}
	if reach.Last > 0 {
		dst = appendNumber(dst, "last", int64(reach.Last))
		dst = strconv.AppendBool(append(dst, `,"last_more":`...), reach.LastMore)
	}
	if reach.LastLimited != "" {
		dst = appendField(dst, "last_limited", reach.LastLimited)
	}
	return dst
}
