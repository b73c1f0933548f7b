package warnings

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// keyIndexWarnings says how far back a full key index reaches, and what would be enough. A limit that is set counts
// only up to half of the free disk.
func keyIndexWarnings(node port.NodeID, shortfalls []port.KeyIndexShortfall, now time.Time) (all []port.TopicWarning) {
	for _, s := range shortfalls {
		oldest := time.UnixMilli(s.Oldest)
		all = append(all, port.TopicWarning{Topic: s.Topic, Kind: port.ProblemKeyIndex, Key: "full", Message: fmt.Sprintf(
			"the key index of %s is full at %s and reaches back to %s for %s, which is %s, so last and before do not find Kafka's earlier records: "+
				"set TIDEWIRE_KEY_INDEX_BYTES to about %s, on a disk with %s free",
			node, sizeText(s.Limit), oldest.UTC().Format("2006-01-02 15:04 UTC"), s.Topic, ageText(now.Sub(oldest)),
			sizeText(s.NeededLimit), sizeText(2*s.NeededLimit))})
	}
	return all
}

// sizeText rounds up to a value that a setting accepts.
func sizeText(bytes int64) string {
	if mebibytes(bytes) < 2048 {
		return fmt.Sprintf("%dMiB", mebibytes(bytes))
	}
	return fmt.Sprintf("%dGiB", (mebibytes(bytes)+1023)/1024)
}

func ageText(age time.Duration) string {
	switch {
	case age >= 48*time.Hour:
		return fmt.Sprintf("%d days", age/(24*time.Hour))
	case age >= 2*time.Hour:
		return fmt.Sprintf("%d hours", age/time.Hour)
	case age >= 2*time.Minute:
		return fmt.Sprintf("%d minutes", age/time.Minute)
	}
	return "less than 2 minutes"
}
