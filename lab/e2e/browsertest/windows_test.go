package browsertest

import "testing"

// Each window of the demo's page is a device of its own, and starts anew after a restart of the demo.
func TestDemoWindows(t *testing.T) {
	startDemo(t).run(t, "windows", nil)
}
