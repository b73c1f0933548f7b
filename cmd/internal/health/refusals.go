package health

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/refusals"
)

// refusedKey begins the keys of the problems of findRefusals.
const refusedKey = refusals.WarningKind + " "

// findRefusals adds a problem for each reason for which nodes refuse most of their clients. Older nodes report none.
func (d *diagnosis) findRefusals() {
	for {
		i := slices.IndexFunc(d.symptoms, func(s symptom) bool { return s.is(refusals.WarningKind) })
		if i < 0 {
			return
		}
		first := d.symptoms[i]
		var ids []port.NodeID
		for _, s := range d.symptoms {
			if first.explains(s) {
				ids = append(ids, s.node)
			}
		}
		reason := refusals.Reason(first.Key)
		p := Problem{
			Key: refusedKey + first.Key, Level: Degraded, Stage: Apps, Title: "Most clients are refused on " + names(ids),
			Effect: "These apps do not get what they ask for.",
			Cause:  strings.TrimSpace(strings.TrimSuffix(first.Message, reason.Remedy())), Remedy: reason.Remedy(),
		}
		if reason.Cause() != "" {
			p.Title += ": " + reason.Cause()
		}
		d.add(p, first.explains)
	}
}
