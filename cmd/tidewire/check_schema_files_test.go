package main

import (
	"bytes"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

// The node ends after it has logged its settings, because its admin port is taken.
func TestCheckAndLogNameTheChosenSchemaFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "schemas")
	if err := os.CopyFS(dir, fstest.MapFS{
		"shop/order.proto": {Data: []byte(`import "money.proto"; message Order { optional Money total = 1; }`)},
		"shop/money.proto": {Data: []byte(`message Money {}`)},
		"money.proto":      {Data: []byte(`message Money { optional int32 cents = 1; }`)},
	}); err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	env := map[string]string{
		"TIDEWIRE_KAFKA_BROKERS": taken.Addr().String(), "TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_DATA_DIR": t.TempDir(),
		"TIDEWIRE_LISTEN": "127.0.0.1:0", "TIDEWIRE_ADMIN_LISTEN": taken.Addr().String(),
		"TIDEWIRE_SCHEMA_FILES": dir, "TIDEWIRE_KAFKA_FORMATS": "orders=protobuf:Order",
	}
	for code, args := range map[int][]string{exitOK: {"check", "--strict"}, exitFailure: nil} {
		var out bytes.Buffer
		cmd := command(t, env, args...)
		cmd.Stdout, cmd.Stderr = &out, &out
		_ = cmd.Run() // The exit code is checked below.
		if got := cmd.ProcessState.ExitCode(); got != code || !strings.Contains(out.String(), "nodes use money.proto, and not shop/money.proto") {
			t.Errorf("%v exits with %d, and says:\n%s", args, got, &out)
		}
	}
}
