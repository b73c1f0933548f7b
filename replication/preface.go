package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/tidewire/tidewire/bridge"
)

// Every connection to the cluster port starts with a preface that says what it is for:
//
//	offset  size  field
//	0       4     "TDWR"
//	4       1     version of this preface, now 1
//	5       1     kind; the highest bit says that the connection is addressed
//	6       2     Raft group, big-endian; 0 for the other kinds
//	8       …     if it is addressed: 1 byte length, id of the node that it is for
//
// The version changes when the preface or the meaning of a kind changes. A node closes connections
// of unknown versions and kinds. After the preface, the connection uses the protocol of its kind.
//
// A node may get the address of a dead node that it replaces. It must not accept what others send
// to the dead node. This matters most for Raft entries, because the sender would count them as
// stored by the dead node. So a node closes a connection that is addressed to another one.
const (
	prefaceSize    = 8
	prefaceMagic   = "TDWR"
	prefaceVersion = 1
)

// kind of a connection.
type kind byte

const (
	kindRaft     kind = 1 // Raft messages from one node to another, for one group
	kindGRPC     kind = 2 // calls between nodes
	kindLiveness kind = 3 // see liveness.go
	kindEdge     kind = 4 // calls of edge nodes, which authenticate with another secret (edges.go)
	kindAppends  kind = 5 // entries of one group (package appends)
	kindRows     kind = 6 // records of lists for an edge node (package rows)

	addressed = 0x80
)

// errPreface: the first bytes are not those of a known connection.
var errPreface = errors.New("not a connection of a Tidewire node")

// errOtherVersion: the other node's build is incompatible with this one.
var errOtherVersion = errors.New("a Tidewire node of an incompatible version")

type preface struct {
	kind  kind
	group uint16
	to    bridge.NodeID // empty: any node that listens there
}

func (p preface) encode() []byte {
	b := make([]byte, 0, prefaceSize)
	b = append(b, prefaceMagic...)
	k := byte(p.kind)
	if p.to != "" {
		k |= addressed
	}
	b = append(b, prefaceVersion, k)
	b = binary.BigEndian.AppendUint16(b, p.group)
	if p.to != "" {
		b = append(append(b, byte(len(p.to))), p.to...) // at most maxNodeID
	}
	return b
}

// readPreface reads exactly the preface. If the content is not a valid preface, the error is
// errPreface.
func readPreface(r io.Reader) (preface, error) {
	var b [prefaceSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return preface{}, fmt.Errorf("read preface: %w", err)
	}
	if string(b[:4]) != prefaceMagic {
		return preface{}, errPreface
	}
	if b[4] != prefaceVersion {
		return preface{}, fmt.Errorf("%w: its preface has version %d, this node speaks %d (wire version %d)", errOtherVersion, b[4], prefaceVersion, wireVersion)
	}
	p := preface{kind: kind(b[5] &^ addressed), group: binary.BigEndian.Uint16(b[6:])}
	switch {
	case p.kind == kindRaft, p.kind == kindAppends:
	case p.kind >= kindGRPC && p.kind <= kindRows && p.group == 0:
	default:
		return preface{}, fmt.Errorf("%w: kind %d, group %d", errPreface, p.kind, p.group)
	}
	if b[5]&addressed == 0 {
		return p, nil
	}
	var size [1]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return preface{}, fmt.Errorf("read preface: %w", err)
	}
	if size[0] == 0 || size[0] > maxNodeID {
		return preface{}, fmt.Errorf("%w: node id of %d bytes", errPreface, size[0])
	}
	to := make([]byte, size[0])
	if _, err := io.ReadFull(r, to); err != nil {
		return preface{}, fmt.Errorf("read preface: %w", err)
	}
	p.to = bridge.NodeID(to)
	return p, nil
}
