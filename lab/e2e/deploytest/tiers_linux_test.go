package deploytest

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// runCI runs commands in a small repository that has the real .ci/run and a release. Nothing is installed there, and
// each target of its Makefile only prints its name, and fails if $BROKEN names it.
func runCI(t *testing.T, commands string) (output string, err error) {
	t.Helper()
	const setup = `chmod +x .ci/run; git init -q
		commit() { git add -A; git -c user.name=a -c user.email=a@example.com commit -qm a; }
		commit; echo "OLD ?= $(git rev-parse HEAD)" >>Makefile; commit
		`
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", setup+commands)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
	cmd.Dir = dirWith(t, map[string][]byte{
		".ci/run":        []byte(exactText(t, root+".ci/run")),
		".ci/install.sh": []byte("install_for_stages() { :; }\n"),
		".gitignore":     []byte("bin\ntarget\n"),
		"Makefile":       []byte(".DEFAULT:\n\t@echo MADE $@ $(if $(filter phones,$@),$(PHONES)); [ $@ != '$(BROKEN)' ]\n"),

		"clients/dart/a": nil, "testdata/phones/dart/run.sh": nil,
		"clients/kotlin/a": nil, "testdata/phones/kotlin/run.sh": nil,
		"examples/react-native/a": nil, "testdata/phones/react-native/run.sh": nil,
	})
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestTiersSelectTheirStages(t *testing.T) {
	const (
		everyPhone = "phones dart kotlin react-native "
		all        = "cilint test e2e real race " + everyPhone + "faults patient flaky"
	)
	short := func(phones string) string {
		return "cilint test e2e js kafka quickrace " + phones + "python quicklint flaky"
	}
	for _, tc := range []struct{ name, commands, want string }{
		{"no change", ".ci/run", short("")},
		{"the server", "touch server.go; commit; .ci/run", short("")},
		{"an ignored file", "touch clients/kotlin/target; .ci/run", short("")},
		{"an edit", "echo b >clients/kotlin/a; .ci/run", short("phones kotlin ")},
		{"an earlier commit", "echo b >clients/kotlin/a; commit; touch b; commit; .ci/run", short("phones kotlin ")},
		{"an untracked file", "touch clients/dart/b; .ci/run", short("phones dart ")},
		{"a deletion", "rm examples/react-native/a; commit; .ci/run", short("phones react-native ")},
		{"a shallow clone", `git clone -q --depth 1 "file://$PWD" bin; bin/.ci/run`, short(everyPhone)},
		{"no repository", "rm -rf .git; .ci/run", short(everyPhone)},
		{"no release", "sed -i /^OLD/d Makefile; .ci/run", short(everyPhone)},
		{"all", ".ci/run all", all},
		{"all is not narrowed", "PHONES=dart .ci/run all", all},
		{"nothing runs twice", ".ci/run short all phones", all},
		{"stages", ".ci/run lint kafka", "kafka patient flaky"},
		{"phones", ".ci/run phones", everyPhone + "flaky"},
		{"one more phone", "touch clients/dart/b; PHONES=kotlin .ci/run short phones", short("phones dart kotlin ")},
	} {
		t.Run(tc.name, func(t *testing.T) {
			out, err := runCI(t, tc.commands)
			if got := strings.Join(wordsOf(t, `MADE (.*)`, out), " "); err != nil || got != tc.want {
				t.Errorf("it ran %q (%v), want %q\n%s", got, err, tc.want, out)
			}
		})
	}
}

func TestSummaryNamesWhatWasLeftOut(t *testing.T) {
	for commands, want := range map[string]string{
		"touch clients/dart/b; .ci/run": "real race phones kotlin react-native faults lint by hand",
		".ci/run e2e js race phones":    "cilint test real faults lint by hand",
		".ci/run all":                   "by hand",
	} {
		out, err := runCI(t, commands)
		_, leftOut, _ := strings.Cut(out, "\nLeft out")
		if got := strings.Join(wordsOf(t, `(?m)^  (phones.*|by hand|\w+)`, leftOut), " "); err != nil || got != want {
			t.Errorf("%s leaves out %q (%v), want %q\n%s", commands, got, err, want, out)
		}
	}
}

func TestFailuresFailCI(t *testing.T) {
	for commands, want := range map[string]string{
		"BROKEN=kafka .ci/run":                        `kafka .* FAILED\nquickrace +not reached\nquicklint +not reached\n`,
		"BROKEN=python .ci/run":                       `quickrace .* ok\nquicklint .* FAILED\n`,
		"BROKEN=patient .ci/run all":                  `\nlint .* FAILED\n`,
		"touch clients/dart/b; BROKEN=phones .ci/run": `phones .* FAILED\n`,
		"sed -i 's/:/false; :/' .ci/i*; .ci/run":      `install .* FAILED\ncilint +not reached\n`,
		".ci/run test rael":                           `^.ci/run: there is no stage rael`,
		".ci/run 'race phones'":                       `^.ci/run: there is no stage race phones`,
		"PHONES=kotiln .ci/run phones":                `^.ci/run: there is no phone client kotiln`,
	} {
		out, err := runCI(t, commands)
		if err == nil || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s ends with %v, want a failure and %s\n%s", commands, err, want, out)
		}
	}
}

func TestNoProcessOutlivesCI(t *testing.T) {
	// All processes of the run inherit the pipe, so cat ends when the last of them does.
	out, err := runCI(t, `mkfifo started
		echo 'install_for_stages() { (sleep 100 & echo $$ >started; wait; echo SURVIVED) & wait; }' >.ci/install.sh
		(kill "$(cat started)") &
		.ci/run | timeout 90 cat`)
	if err != nil || strings.Contains(out, "SURVIVED") || !strings.Contains(out, "FAILED") {
		t.Errorf("after SIGTERM: %v\n%s", err, out)
	}
}
