package node

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/server/config"
)

// keepStoredGroups gives a voter the number of Raft groups that its data directory was made with. The number
// is fixed for the life of a cluster, but an upgrade may bring a Compose file or a package that sets another.
func (n *Node) keepStoredGroups() {
	groups := effectiveGroups(&n.cfg)
	if groups == n.cfg.Groups {
		return
	}
	n.log.Warn().Msgf("the data directory was made with TIDEWIRE_GROUPS=%d, so this node ignores the setting of %d: "+
		"set %[1]d on all nodes, because edges and voters with an empty directory cannot join with another number. "+
		"If this node has yet to join a cluster with %[2]d groups, stop it and empty its directory", groups, n.cfg.Groups)
	n.cfg.Groups = groups
}

// effectiveGroups returns the number of groups in the data directory, or else that of the settings.
func effectiveGroups(cfg *config.Config) int {
	if cfg.Edge || cfg.DataDir == "" {
		return cfg.Groups
	}
	var stored disk.Meta
	text, err := os.ReadFile(filepath.Join(cfg.DataDir, "meta.json"))
	if err != nil || json.Unmarshal(text, &stored) != nil || stored.Groups < 1 || stored.Groups > maxGroups {
		return cfg.Groups // The directory is new, or replication reports what is wrong with it.
	}
	return stored.Groups
}

// maxGroups is the limit of TIDEWIRE_GROUPS. A larger stored number means a damaged file.
const maxGroups = 256
