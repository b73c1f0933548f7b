package bench

import (
	"context"
	"flag"
	"fmt"
	"os"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// programs is the folder for the server that all tests share.
var programs string

// TestMain runs the floor server or a worker instead of the tests if the first argument is "floor" or "worker".
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "floor" {
		var o FloorOptions
		f := flag.NewFlagSet("floor", flag.ExitOnError)
		f.StringVar(&o.Listen, "listen", "", "")
		f.IntVar(&o.Size, "size", 0, "")
		f.IntVar(&o.Keys, "keys", 0, "")
		_ = f.Parse(os.Args[2:])
		if err := Floor(context.Background(), o, os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	if len(os.Args) > 1 && os.Args[1] == "worker" {
		if err := Worker(context.Background(), os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	var err error
	if programs, err = os.MkdirTemp("", "tidewire-bench-"); err != nil {
		panic(err)
	}
	status := kafkatest.Main(m)
	_ = os.RemoveAll(programs)
	os.Exit(status)
}
