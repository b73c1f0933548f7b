package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/server/config"
)

// Only the service's user may read the package's data directory, but deployment scripts check the settings as other users.
func TestStrictCheckPassesWithoutAccessToTheDataDir(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.Mkdir(dir, 0); err != nil {
		t.Fatal(err)
	}
	for _, v := range config.Variables() {
		t.Setenv(v.Name, "")
	}
	for k, v := range map[string]string{"LISTEN": "127.0.0.1:0", "KAFKA_BROKERS": "127.0.0.1:9092", "KAFKA_TOPICS": "orders", "NODE_ID": "n1", "DATA_DIR": dir} {
		t.Setenv("TIDEWIRE_"+k, v)
	}

	// Root may read any directory, so this thread opens files as nobody. For other users, the call has no effect.
	const nobody = 65534
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Setfsuid(nobody)
	defer func() { _ = unix.Setfsuid(os.Geteuid()) }()
	if _, err := os.ReadDir(dir); err == nil {
		t.Skip("NOT RUN: root cannot become another user here")
	}

	var out strings.Builder
	if code := run([]string{"check", "--strict"}, &out, &out); code != exitOK || !strings.Contains(out.String(), "is not fully checked") {
		t.Errorf("exit code %d:\n%s", code, &out)
	}
}
