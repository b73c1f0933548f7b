package wait

import (
	"fmt"
	"os"
)

// Late ends a test because another program did not start in time, which a busy machine can cause.
// It is the only way to a second try. Never call it for data that is missing, repeated or wrong: a
// record that has not come yet may be lost.
//
// Late fails the test, except in the first try of `make real`. There it skips the test, and
// testdata/gotest.sh runs it once more. A skip hides no other failure: if the test, its parent or a
// cleanup reports one, the run fails without a second try.
func Late(t TB, format string, args ...any) {
	t.Helper()
	text := "ONLY LATE: " + fmt.Sprintf(format, args...) // gotest.sh looks for these words
	if os.Getenv("TIDEWIRE_TEST_LATE") == "skip" {
		t.Skip(text)
	}
	t.Fatal(text)
}
