package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// released are the programs of a release. Some modules are only needed on one of the systems.
var (
	released = []string{"github.com/tidewire/tidewire/cmd/tidewire", "github.com/tidewire/tidewire/cmd/tidectl"}
	systems  = []string{"linux", "darwin"}
)

// writeRelease writes the files about licences for a release. sbom gets a list of the modules in
// the format CycloneDX, and notices the texts that the licences require us to ship with the
// programs.
func writeRelease(version, sbom, notices string) error {
	found := map[string]module{}
	for _, system := range systems {
		some, err := modules(system, released...)
		if err != nil {
			return err
		}
		maps.Copy(found, some)
	}
	var list []module
	for _, path := range slices.Sorted(maps.Keys(found)) {
		list = append(list, found[path])
	}
	if err := write(sbom, func(w io.Writer) error { return writeSBOM(w, version, list) }); err != nil {
		return err
	}
	return write(notices, func(w io.Writer) error { return writeNotices(w, list) })
}

func write(file string, content func(io.Writer) error) error {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	if err := content(f); err != nil {
		_ = f.Close()
		return err
	}
	return f.Close()
}

// component is a component in CycloneDX 1.6.
type component struct {
	Type     string       `json:"type"`
	Ref      string       `json:"bom-ref"`
	Name     string       `json:"name"`
	Version  string       `json:"version"`
	URL      string       `json:"purl"`
	Licences []licenceRef `json:"licenses"`
}

type licenceRef struct {
	Licence struct {
		ID string `json:"id"`
	} `json:"license"`
}

func newComponent(kind, path, version, licences string) component {
	url := "pkg:golang/" + path + "@" + version
	c := component{Type: kind, Ref: url, Name: path, Version: version, URL: url}
	for id := range strings.SplitSeq(licences, ", ") {
		var l licenceRef
		l.Licence.ID = id
		c.Licences = append(c.Licences, l)
	}
	return c
}

func writeSBOM(w io.Writer, version string, list []module) error {
	// The standard library is in the list because it can have vulnerabilities too.
	components := []component{newComponent("library", "std", strings.TrimPrefix(runtime.Version(), "go"), "BSD-3-Clause")}
	for _, m := range list {
		licences, err := ofFolder(m.Dir)
		if err != nil {
			return fmt.Errorf("%s %s: %w", m.Path, m.Version, err)
		}
		components = append(components, newComponent("library", m.Path, m.Version, licences))
	}
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(map[string]any{
		"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1, "components": components,
		"metadata": map[string]any{"component": newComponent("application", "github.com/tidewire/tidewire", version, "Apache-2.0")},
	})
}

func writeNotices(w io.Writer, list []module) error {
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	std := module{Path: "the Go standard library", Version: runtime.Version(), Dir: strings.TrimSpace(string(goroot))}
	for _, m := range append([]module{std}, list...) {
		entries, err := os.ReadDir(m.Dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if upper := strings.ToUpper(e.Name()); e.IsDir() || !isLicence(upper) && !strings.HasPrefix(upper, "NOTICE") {
				continue
			}
			text, err := os.ReadFile(filepath.Join(m.Dir, e.Name()))
			if err != nil {
				return err
			}
			if _, err := fmt.Fprintf(w, "==== %s %s: %s\n\n%s\n\n", m.Path, m.Version, e.Name(), strings.TrimSpace(string(text))); err != nil {
				return err
			}
		}
	}
	return nil
}
