package admin

import (
	"context"
	"net/http"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/server/explain"
)

// explainHandler answers GET /explain.
func (a *API) explainHandler() http.Handler {
	return (&explain.Node{
		Config: a.Config, Bridge: a.Bridge, Inspector: a.Bridge.Inspector(),
		Offsets: a.Offsets, Replayer: a.Replayer, Encoder: a.Encoder, KafkaTopics: a.KafkaTopics, AbsentTopics: a.Topics.Absent,
		Members: func() []bridge.NodeID { return a.Replication.Cluster().MemberIDs() },
		Ask: func(ctx context.Context, node bridge.NodeID, inquiry []byte) ([]byte, error) {
			if node == a.Config.NodeID {
				return explain.Answer(ctx, a.Edge, inquiry)
			}
			return a.Replication.Cluster().Sessions(ctx, node, inquiry)
		},
	}).Handler(a.Replication.IsUp)
}
