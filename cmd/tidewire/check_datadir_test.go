package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/server/config"
)

// The directory stays locked, as by a running node.
func TestCheckDataDir(t *testing.T) {
	for name, tc := range map[string]struct {
		variable, value string
		file, content   string
		code            int
		want            string
	}{
		"its own":            {},
		"other groups":       {variable: "GROUPS", value: "5"},
		"not yet created":    {variable: "DATA_DIR", value: "new"},
		"another node's":     {variable: "NODE_ID", value: "n2", code: exitFailure, want: `belongs to node "n1"`},
		"a file":             {variable: "DATA_DIR", value: "data/lock", code: exitFailure, want: "not a directory"},
		"a newer format":     {file: "meta.json", content: `{"format":99}`, code: exitFailure, want: "has format 99"},
		"damaged meta.json":  {file: "meta.json", content: "{", code: exitFailure, want: "corrupt"},
		"damaged kafka.json": {file: "kafka.json", content: "{", code: exitFailure, want: "kafka.json"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			dir, err := disk.OpenDir("data", disk.Meta{Node: "n1", Groups: 3})
			if err != nil {
				t.Fatal(err)
			}
			defer dir.Close()
			for _, v := range config.Variables() {
				t.Setenv(v.Name, "")
			}
			for k, v := range map[string]string{"LISTEN": "127.0.0.1:0", "KAFKA_BROKERS": "127.0.0.1:9092", "KAFKA_TOPICS": "orders", "NODE_ID": "n1", "GROUPS": "3"} {
				t.Setenv("TIDEWIRE_"+k, v)
			}
			if tc.variable != "" {
				t.Setenv("TIDEWIRE_"+tc.variable, tc.value)
			}
			if tc.file != "" {
				if err := os.WriteFile(filepath.Join("data", tc.file), []byte(tc.content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			var out strings.Builder
			if code := run([]string{"check", "--strict"}, &out, &out); code != tc.code || !strings.Contains(out.String(), tc.want) {
				t.Errorf("exit code %d, want %d and %q in\n%s", code, tc.code, tc.want, &out)
			}
			if _, err := os.Stat("new"); err == nil {
				t.Error("the check has created the directory")
			}
		})
	}
}
