package admin

import (
	"encoding/json"
	"strings"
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

func TestStatusHasItsWarningsEvenWithoutAny(t *testing.T) {
	for want, warnings := range map[string][]port.TopicWarning{`"warnings":[]`: nil, `"warnings":[{`: {{Topic: "orders"}}} {
		text, err := json.Marshal(withWarnings(bridge.NodeStatus{Node: "n1", Warnings: warnings}))
		if err != nil || !strings.Contains(string(text), want) || !strings.Contains(string(text), `"n1"`) {
			t.Errorf("the status lacks %s or its node: %s, %v", want, text, err)
		}
	}
}
