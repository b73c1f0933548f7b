// Command benchcharts draws the comparisons from the JSON reports of `tidectl bench`. `make charts` runs both.
package main

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/tidewire/tidewire/lab/bench"
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: benchcharts DIRECTORY REPORT.json...")
		os.Exit(2)
	}
	if err := draw(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "benchcharts:", err)
		os.Exit(1)
	}
}

func draw(dir string, files []string) error {
	var reports []*bench.Report
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		var report bench.Report
		if err := json.Unmarshal(text, &report); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		reports = append(reports, &report)
	}
	return bench.WriteComparisons(dir, reports)
}
