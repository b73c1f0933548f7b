package scenariotest

import (
	"fmt"
	"time"
)

// CheckAsOf checks the asOf of a list against the line `NAME stale {"ms":…}`: it must be that long before some moment
// of the scenario.
func CheckAsOf(asOf, began time.Time, ms int64) error {
	// Scenarios skip hours, of which a client takes a thousandth for clock drift.
	const slack = 10 * time.Second
	moment := asOf.Add(time.Duration(ms) * time.Millisecond)
	if moment.Before(began.Add(-slack)) || time.Until(moment) > slack {
		return fmt.Errorf("asOf was %v ago", time.Since(asOf))
	}
	return nil
}
