package admin

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

func TestReadTokenKeepsWarningsThatNameNoField(t *testing.T) {
	shown, err := fields.ParseList("id")
	if err != nil {
		t.Fatal(err)
	}
	for key, isKept := range map[string]bool{"unreadable_batch": true, "partitioner": true, "retention": true, "": false, "of a later release": false} {
		status := bridge.NodeStatus{Warnings: []port.TopicWarning{{Topic: "orders", Key: key, Message: "details"}}}
		got := redact(fields.NewProjections(map[string]*fields.List{"orders": shown}, nil, nil), status).Warnings[0].Message
		if (got == "details") != isKept {
			t.Errorf("the warning with the key %q says %q", key, got)
		}
	}
}
