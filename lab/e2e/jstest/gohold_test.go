package jstest

import (
	"errors"
	"strings"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// A real node takes the Go client's holds, keeps the last value after a refusal, and deletes the key at Close.
func TestGoHolds(t *testing.T) {
	brokers := kafkatest.Fake(t).Brokers()
	createTopic(t, brokers, "presence", "compact")
	nodes := nodetest.Start(t, 1, brokers, "presence", "TIDEWIRE_PRESENCE=presence")
	client, err := tidewire.New(tidewire.Config{Nodes: nodetest.Addresses(nodes), OnWarning: nodetest.WantNoAdvice(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	here, err := client.Hold("/presence/anna", tidewire.JSON(7))
	if err != nil {
		t.Fatal(err)
	}
	list, err := client.Subscribe(t.Context(), "/presence/anna/*", tidewire.SubOptions{State: true})
	if err != nil {
		t.Fatal(err)
	}
	isListed := func() bool {
		subject, _ := here.Status()
		records := list.Records()
		return len(records) == 1 && records[0].Subject == subject && string(records[0].Value()) == "7"
	}
	eventually := wait.Within(waitTime)
	eventually(t, "the key", isListed)
	if err := here.Set(tidewire.Text(strings.Repeat("x", 2000))); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a refusal beside the earlier value", func() bool {
		_, err := here.Status()
		refused, ok := errors.AsType[*tidewire.Error](err)
		return ok && refused.Code == tidewire.CodeTooLarge && isListed()
	})
	here.Close()
	eventually(t, "no key", func() bool { return len(list.Records()) == 0 })
}
