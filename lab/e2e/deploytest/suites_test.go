package deploytest

import (
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// These tests look for suites that no stage of CI runs. They ask .ci/run and make what they would do.

// shellOutput runs a command in the repository's root. It gets no variables from a make that runs the tests.
func shellOutput(t *testing.T, command string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", command)
	cmd.Dir, cmd.Stderr, cmd.Env = root, os.Stderr, append(os.Environ(), "MAKEFLAGS=", "LC_ALL=C")
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}

// wordsOf returns the words in the first group of each match. There must be one, so that an outdated pattern fails.
func wordsOf(t *testing.T, pattern, text string) (words []string) {
	t.Helper()
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		words = append(words, strings.Fields(match[1])...)
	}
	if words == nil {
		t.Fatalf("nothing matches %s in:\n%s", pattern, text)
	}
	return words
}

type plannedStage struct{ name, command string }

func plannedStages(t *testing.T, tier string) (stages []plannedStage) {
	t.Helper()
	plan, _, _ := strings.Cut(shellOutput(t, ".ci/run --dry-run "+tier), "\n\n")
	for line := range strings.Lines(plan) {
		name, command, _ := strings.Cut(line, " ")
		stages = append(stages, plannedStage{name, strings.TrimSpace(command)})
	}
	return stages
}

// makeTrace returns the targets and commands that make would run for a tier.
func makeTrace(t *testing.T, tier string) (trace string) {
	t.Helper()
	for _, s := range plannedStages(t, tier) {
		trace += shellOutput(t, s.command+" --dry-run --debug=b")
	}
	return trace
}

// packagesIn returns the packages that a trace gives to the runs of gotest.sh whose names match.
func packagesIn(t *testing.T, trace, names string) []string {
	t.Helper()
	patterns := wordsOf(t, `gotest\.sh (?:`+names+`) "?((?:\./[\w/.-]+ ?)+)`, trace)
	listed := shellOutput(t, "go list "+strings.Join(patterns, " "))
	return strings.Fields(strings.ReplaceAll(listed, "github.com/tidewire/tidewire/", "./"))
}

func suitesByHand(t *testing.T) []string {
	return wordsOf(t, `(?m)^by_hand='(.*)'`, exactText(t, root+".ci/run"))
}

func TestEveryTargetHasAStage(t *testing.T) {
	known := slices.Concat(
		strings.Fields("help build run helpdesk page programs release clean"), // They test nothing.
		strings.Fields("bench microbench traffic charts"),                     // They measure.
		strings.Fields("test-all timed"),                                      // They combine other targets.
		strings.Fields("kafka quickrace"),                                     // See TestAllIncludesTheShortTier.
		strings.Fields("flaky"),                                               // It reports after the last stage.
	)
	trace := makeTrace(t, "all") + shellOutput(t, "make --dry-run --debug=b "+strings.Join(suitesByHand(t), " "))
	known = append(known, wordsOf(t, `Must remake target .([\w-]+)'`, trace)...)
	for _, target := range wordsOf(t, `(?m)^(\w[\w -]*):(?:[^=]|$)`, exactText(t, root+"Makefile")) {
		if !slices.Contains(known, target) {
			t.Errorf("`.ci/run all` does not run make %s: add it to a stage, or else to by_hand in .ci/run", target)
		}
	}
}

func TestAllIncludesTheShortTier(t *testing.T) {
	short, all := makeTrace(t, "short"), makeTrace(t, "all")
	for _, run := range []string{"real", "race"} {
		for _, name := range packagesIn(t, short, run) {
			if !slices.Contains(packagesIn(t, all, run), name) {
				t.Errorf("make %s lacks %s, which the short tier has", run, name)
			}
		}
	}
}

// `make test` and `make e2e` have all packages, but they skip the tests that need other programs.
func TestEverySkippedPackageHasAStage(t *testing.T) {
	exempt := map[string]string{
		"bridge/internal/state/rowfile": "it skips only on a file system in memory, which no later stage changes",
		"cache":                         "it skips some generated steps",
		"clients/go":                    "it skips the scenarios of other clients",
		"lab/bench":                     "make e2e runs it where the kernel allows",
		"lab/faults":                    "make e2e runs it where the kernel allows",
		"lab/faults/attack":             "make e2e runs it where the kernel allows",
		"cmd/tidewire-demo":             "make e2e runs it with Node.js, which that stage installs",
		"wsedge":                        "it skips nothing on Linux",
	}
	staged := packagesIn(t, makeTrace(t, "all"), "real|phones")
	check := func(pattern string, exempt map[string]string) {
		for file := range strings.FieldsSeq(shellOutput(t, "git grep -lE --untracked '"+pattern+"' -- '*_test.go'")) {
			if name := path.Dir(file); exempt[name] == "" && !slices.Contains(staged, "./"+name) {
				t.Errorf("%s may skip tests, and no later stage runs them: add ./%s to REAL in the Makefile", file, name)
			}
		}
	}
	check(`\.Skip(f|Now)?\(`, exempt)
	check(`kafkatest\.(Start|Shared|SharedSASL)\(|Skipf?\(".*=off`, nil)
}

// A test that waits for a variable is skipped even in its package's stage, unless something sets that variable.
func TestEveryOptInTestHasATarget(t *testing.T) {
	exempt := map[string]string{
		"TIDEWIRE_RECOVERY":     "it starts a measurement",
		"TIDEWIRE_TEST_COMPARE": "it starts a measurement",
		"TIDEWIRE_TEST_BROKERS": "the tests run without it",
	}
	setters := shellOutput(t, "cat Makefile .ci/*")
	beforeSkips := shellOutput(t, `git grep -hE -B 2 --untracked '\.Skip(f|Now)?\(' -- '*_test.go'`)
	conditions := regexp.MustCompile(`(?:Getenv|LookupEnv)\("(\w+)"\)(?: != "(\w+)")?`).FindAllStringSubmatch(beforeSkips, -1)
	if conditions == nil {
		t.Fatal("no skip depends on a variable, so the pattern is outdated")
	}
	for _, match := range conditions {
		name, value := match[1], match[2]
		if exempt[name] == "" && !strings.Contains(setters, name+"="+value) {
			t.Errorf("a test is skipped depending on %s=%s, which no stage and no target of the Makefile sets", name, value)
		}
	}
}

func TestEveryTestFileHasAStage(t *testing.T) {
	// Go's ./... leaves out other modules, testdata, and files with a build tag that nobody sets.
	const format = `{{$p := .ImportPath}}{{range .TestGoFiles}}{{$p}}/{{.}} {{end}}{{range .XTestGoFiles}}{{$p}}/{{.}} {{end}}`
	patterns := wordsOf(t, `github.com/tidewire/tidewire/(\S+)`, shellOutput(t, "GOOS=linux CGO_ENABLED=0 go list -f '"+format+"' ./..."))
	patterns = append(patterns,
		"clients/js/test/*.test.js",                      // make js runs them.
		"deploy/prometheus/alerts_test.yml",              // installtest runs it.
		"testdata/phones/react-native/app.test.mjs",      // phonetest runs it.
		"testdata/tries/tries_test.go",                   // The tests of gotest.sh run it.
		"testdata/phones/kotlin/android/test/AppTest.kt", // phonetest runs it.
	)
	for _, name := range wordsOf(t, `(\w+)Kt\b`, exactText(t, root+"testdata/phones/kotlin/run.sh")) {
		patterns = append(patterns, "clients/kotlin/src/test/kotlin/"+name+".kt")
	}
	for file := range strings.FieldsSeq(shellOutput(t, "git grep -l --untracked '' -- '*_test.*' '*.test.*' '*/test_*.py' '*Test.*' '*Tests.*'")) {
		matches := func(pattern string) bool {
			ok, _ := path.Match(pattern, file) // An invalid pattern matches nothing, and so fails the test.
			return ok
		}
		if !slices.ContainsFunc(patterns, matches) {
			t.Errorf("no stage of .ci/run is known to run %s", file)
		}
	}
}

// The short tier finds a client's suite by the name of its folder.
func TestPhoneSuitesAreNamedAfterTheirFolders(t *testing.T) {
	suites := wordsOf(t, `([\w-]+)/run\.sh`, shellOutput(t, "ls testdata/phones/*/run.sh"))
	clients := wordsOf(t, `/([\w-]+)/`, shellOutput(t, "ls -d clients/*/ examples/react-native/"))
	clients = slices.DeleteFunc(clients, func(name string) bool { return name == "go" })
	slices.Sort(clients)
	if !slices.Equal(suites, clients) {
		t.Errorf("testdata/phones has the suites %v, and the clients are %v", suites, clients)
	}
}

func TestContributingSaysWhenToRunEachSuite(t *testing.T) {
	_, section, _ := strings.Cut(exactText(t, root+"CONTRIBUTING.md"), "| if you change | also run |")
	table, _, _ := strings.Cut(section, "\n\n")
	named := wordsOf(t, "(?:make|\\.ci/run) ([^`]+)`", table)
	suites, short := suitesByHand(t), plannedStages(t, "cilint test e2e")
	for _, s := range plannedStages(t, "all") {
		if !slices.Contains(short, s) {
			suites = append(suites, s.name)
		}
	}
	for _, name := range suites {
		if !slices.Contains(named, name) {
			t.Errorf("the table in CONTRIBUTING.md does not say when to run %s", name)
		}
	}
}
