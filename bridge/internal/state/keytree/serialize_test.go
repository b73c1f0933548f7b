package keytree

import (
	"slices"
	"testing"
)

// Released versions write these bytes to their files and send them to edge nodes, so the format must not change.
func TestSerializedLeafFormatIsStable(t *testing.T) {
	const other = "3fa85f64-5717-4562-b3fc-2c963f66b000"
	const saved = "\x20" + "3fa85f64-5717-4562-b3fc-2c963f66" + "\x04afa6" + "\x24" + other + "\x04b000" + "\x01x"
	tree := new(Tree)
	if err := tree.Load([]byte(saved)); err != nil {
		t.Fatal(err)
	}
	check(t, tree, map[string]string{aUUID: other, other: "x"})
	var leaves []string
	for leaf := range tree.View(nil).Leaves {
		leaves = append(leaves, string(leaf))
	}
	if !slices.Equal(leaves, []string{saved}) {
		t.Errorf("the leaves are saved as %q", leaves)
	}
}

func TestLoadRejectsMalformedLeaves(t *testing.T) {
	for what, leaf := range map[string]string{
		"no key":             "\x01m",
		"no value":           "\x01m\x01a",
		"an empty value":     "\x01m\x01a\x00",
		"a cut value":        "\x01m\x01a\x02x",
		"keys out of order":  "\x01m\x01b\x01x\x01a\x01x",
		"a key twice":        "\x01m\x01a\x01x\x01a\x01x",
		"a key of the tree":  "\x01k\x00\x01x",
		"a key before those": "\x01a\x00\x01x",
	} {
		tree := new(Tree)
		put(tree, []byte("k"), fiveBytes)
		if tree.Load([]byte(leaf)) == nil {
			t.Errorf("a leaf with %s is loaded", what)
		}
		check(t, tree, map[string]string{"k": string(fiveBytes)})
	}
}
