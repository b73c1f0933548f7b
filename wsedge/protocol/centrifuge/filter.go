package centrifuge

import (
	"hash/fnv"
	"strconv"
	"strings"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// setFilter reads the filter of a subscribe. For the SDKs it is a condition on tags, which are the
// record's headers here. Tags that begin with value. are fields of the record's value.
func setFilter(op *protocol.Op, n *cf.FilterNode) error {
	room := filter.MaxNodes + 1 // New refuses a tree of this size, so the rest need not be read
	root, err := filterNode(n, &room)
	if err != nil {
		return err
	}
	if op.Filter, err = filter.New(root); err != nil {
		return protocol.BadRequest("tagsFilter: " + err.Error())
	}
	return nil
}

// filterNode converts a tree, as far as there is room for its nodes. It copies the keys, because
// the filter keeps them. The filter keeps no other strings of the tree.
func filterNode(n *cf.FilterNode, room *int) (to filter.Node, err error) {
	*room--
	if n == nil {
		return to, nil
	}
	to = filter.Node{Op: n.Op, Compare: n.Cmp, Value: n.Val, Values: n.Vals}
	switch {
	case n.Key == "" || strings.HasPrefix(n.Key, "value."):
		to.Key = strings.Clone(n.Key)
	case n.Key == tagSubject:
		to.Key = "subject"
	case strings.HasPrefix(n.Key, tagOurs+"key."):
		to.Key = strings.Clone(n.Key[len(tagOurs):])
	case strings.HasPrefix(n.Key, tagOurs) && n.Key != bridge.HeaderUser:
		return to, protocol.BadRequest("tagsFilter: " + n.Key + " cannot be in a filter: of Tidewire's own tags, use only " + tagSubject + ", " + bridge.HeaderUser + " and " + tagOurs + "key.FIELD")
	default:
		to.Key = "header." + n.Key
	}
	for i := 0; i < len(n.Nodes) && *room > 0; i++ {
		node, err := filterNode(n.Nodes[i], room)
		if err != nil {
			return to, err
		}
		to.Nodes = append(to.Nodes, node)
	}
	return to, nil
}

// A client's position says nothing about records before it that did not fit its filter. An SDK
// sends the position even if the app has changed the filter since. So the epoch of a subscription
// with a filter ends with a slash and the filter's mark.

// filterMark returns the mark with which the epochs of subscriptions with this filter end.
func filterMark(f *filter.Filter) string {
	if f == nil {
		return ""
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(f.String()))
	return "/" + strconv.FormatUint(h.Sum64(), 36)
}

// lacksOlder reports whether the client's records may be wrong for the filter of its subscribe: it
// may lack some from before its position, or have some that do not fit.
func lacksOlder(op *protocol.Op, epoch string) bool {
	i := strings.IndexByte(epoch, '/')
	if i < 0 {
		// The position comes from a subscription without a filter, or from the app, so the client
		// lacks no records. But with State or Left it keeps a list, which may have records that do
		// not fit the new filter. With Strict the list is right: the app has just loaded it.
		return op.Filter != nil && (op.State || op.Left) && !op.Strict
	}
	return epoch[i:] != filterMark(op.Filter)
}
