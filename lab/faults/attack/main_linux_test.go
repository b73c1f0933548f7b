package attack

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// TestMain runs an attacker instead of the tests if the first argument is "attacker".
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "attacker" {
		if err := Run(context.Background(), os.Args[2], os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(kafkatest.Main(m))
}
