package deploytest

import (
	"strings"
	"testing"
)

// releasedProtocolAnchors are the anchors that docs/protocol.md has had in any release.
const releasedProtocolAnchors = `
	a-key-in-several-partitions a-session-read-aloud acked after-a-break at before-the-first-start bye
	changes-within-your-pages client-ops conflation connect connecting error errors errors-methods-origins
	expiring filters gap history holding limits-of-a-state live live-and-at msg older-nodes pages paths publish
	publishing repeats resuming-a-state retries rows-that-move server-ops skipped-records slow-links stale-lists
	starting-from-a-time state-over-http streams subbed subjects-in-addresses subscribe subscribe-in-the-url
	terms the-current-state the-same-over-http the-tidewire-protocol-version-1 tokens
	topics-that-do-not-exist-yet unsubbed warnings what-a-good-client-does what-to-know
	when-the-node-cannot-decide whose-session words`

// Links from outside the repository cannot be updated. So a section that is renamed or moved leaves
// its anchor at the subject, or at a link to it.
func TestProtocolKeepsReleasedAnchors(t *testing.T) {
	t.Parallel()
	present := anchors(text(t, root+"docs/protocol.md"))
	for anchor := range strings.FieldsSeq(releasedProtocolAnchors) {
		if !present[anchor] {
			t.Errorf("docs/protocol.md has lost the anchor #%s", anchor)
		}
	}
}
