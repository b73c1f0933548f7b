// Command licences lists the modules from which this repository's packages and tests are built,
// with their licences. It also says which of them are part of the programs. It fails if a licence
// is unknown, or does not allow us to ship the programs.
//
//	go run ./lab/licences
//
// With -release, -sbom and -notices it writes the files about licences for a release instead.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/lab/rig"
)

// programs are the programs that users get.
var programs = []string{"./cmd/tidewire", "./cmd/tidectl", "./cmd/tidewire-demo", "./cmd/tidewire-faults"}

// module is one module in the output of go list.
type module struct {
	Path, Version, Dir string
	Main               bool
	Replace            *module
}

func main() {
	version := flag.String("release", "", "the release's `version`, for -sbom")
	sbom := flag.String("sbom", "", "the `file` for its list of modules")
	notices := flag.String("notices", "", "the `file` for their licences' texts")
	flag.Parse()
	err := error(nil)
	if *version != "" {
		err = writeRelease(*version, *sbom, *notices)
	} else {
		err = run(os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "licences:", err)
		os.Exit(1)
	}
}

func run(w io.Writer) error {
	shipped, err := modules("", programs...)
	if err != nil {
		return err
	}
	all, err := modules("", "-test", "./...")
	if err != nil {
		return err
	}
	for path, m := range shipped {
		all[path] = m
	}
	var t rig.Table
	t.Row("MODULE", "VERSION", "LICENCE", "IN")
	var errs []error
	for _, path := range slices.Sorted(maps.Keys(all)) {
		m := all[path]
		name, err := ofFolder(m.Dir)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s %s: %w", m.Path, m.Version, err))
		}
		in := "tests"
		if _, ok := shipped[path]; ok {
			in = "programs"
		}
		t.Row(m.Path, m.Version, name, in)
	}
	return errors.Join(t.WriteText(w), errors.Join(errs...))
}

// modules returns, by path, the modules of the packages that go list finds with args, except our
// own. system is a GOOS; empty: this system's.
func modules(system string, args ...string) (map[string]module, error) {
	cmd := exec.Command("go", append([]string{"list", "-deps", "-json=Module"}, args...)...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "GOOS="+system), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	found := map[string]module{}
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct{ Module *module }
		switch err := d.Decode(&p); {
		case errors.Is(err, io.EOF):
			return found, nil
		case err != nil:
			return nil, fmt.Errorf("go list: %w", err)
		}
		if m := p.Module; m != nil && !m.Main { // the standard library has no module
			if m.Replace != nil {
				m.Dir = m.Replace.Dir
			}
			found[m.Path] = *m
		}
	}
}

var (
	errNoFile  = errors.New("there is no file with its licence")
	errUnknown = errors.New("this program does not know its licence: check it, and add it to classify.go")
	errRefused = errors.New("its licence does not allow us to ship it: use another module")
)

// ofFolder returns the licences of the module in dir, from the licence files at its root. It
// ignores the licence of the documentation. A module in a subfolder of its repository has these
// files too, because the module proxy adds those of the repository.
func ofFolder(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "?", err
	}
	var names []string
	var errs []error
	for _, e := range entries {
		upper := strings.ToUpper(e.Name())
		if e.IsDir() || !isLicence(upper) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return "?", err
		}
		name, err := classify(string(text))
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", e.Name(), err))
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "?", errNoFile
	}
	return strings.Join(names, ", "), errors.Join(errs...)
}

// isLicence reports whether a file is a licence, by its name in capitals.
func isLicence(upper string) bool {
	return !strings.HasSuffix(upper, ".DOCS") && (strings.HasPrefix(upper, "LICENSE") || strings.HasPrefix(upper, "LICENCE") || strings.HasPrefix(upper, "COPYING"))
}
