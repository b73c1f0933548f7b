package phonetest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const (
	testdata = "../../../testdata"

	// waitTime limits every wait. It is long because machines are shared: a wait that succeeds ends
	// early.
	waitTime = 2 * time.Minute
)

func TestMain(m *testing.M) { nodetest.Main(m) }

// eventually waits for a condition.
var eventually = wait.Sparingly(waitTime)

// A language is the name of a folder of testdata/phones.
type language string

func (l language) script() string { return filepath.Join(testdata, "phones", string(l), "run.sh") }

// javaScript has a driver only for TestDevice. Its other tests are in clients/js.
const javaScript language = "js"

// languages returns the drivers of phones. Without one the test is skipped.
func languages(t *testing.T) []language {
	t.Helper()
	all := slices.DeleteFunc(drivers(t), func(l language) bool { return l == javaScript })
	if len(all) == 0 {
		t.Skip("this is not for JavaScript")
	}
	return all
}

// drivers returns the languages that `make phones` has built. Without it the test is skipped.
func drivers(t *testing.T) (all []language) {
	t.Helper()
	for name := range strings.FieldsSeq(os.Getenv("TIDEWIRE_TEST_PHONES")) {
		if language(name) != reactNative {
			all = append(all, language(name))
		}
	}
	if len(all) == 0 {
		t.Skip("`make phones` runs this")
	}
	return all
}

// forEachLanguage runs a test for all languages side by side.
func forEachLanguage(t *testing.T, test func(*testing.T, language)) {
	for _, l := range languages(t) {
		t.Run(string(l), func(t *testing.T) {
			t.Parallel()
			test(t, l)
		})
	}
}
