package centrifuge

import (
	"encoding/json"

	"github.com/tidewire/tidewire/internal/typo"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// warnOfData warns of a field in the data of a subscribe that looks like an option, but has no effect. The data belongs
// to the app, so other fields cause no warning.
func warnOfData(op *protocol.Op, quoted, value []byte) {
	name := string(quoted[1 : len(quoted)-1])
	switch name {
	case "state", "left":
		if string(value) == `"true"` || string(value) == "1" {
			op.Warnings.Add("The option " + name + " is ignored: write true, without quotes.")
		}
	case "filter":
		op.Warnings.Add("A filter in the data is ignored: use the SDK's tagsFilter, with keys such as value.state.")
	case "since", "limit", "order":
		op.Warnings.Add("The option " + name + " is ignored: it needs Tidewire's own protocol, at /ws or /sse.")
	case "conflate", "conflateMs":
		op.Warnings.Add("The option " + name + " is ignored: write conflate_ms.")
	default:
		for _, option := range [...]string{"history", "state", "conflate_ms"} {
			if typo.Single(name, option) {
				op.Warnings.Add("The option " + name + " is ignored: write " + option + ".")
			}
		}
	}
}

// warningsData returns the data of the answer to a subscribe, which the SDKs pass to the app. It is nil without warnings.
func warningsData(warnings protocol.Warnings) []byte {
	list := warnings.List()
	if list == nil {
		return nil
	}
	data, _ := json.Marshal(map[string][]string{"warnings": list}) // Strings can always be encoded.
	return data
}
