package schemafiles

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc64"
	"maps"
	"strings"
)

// This file writes a linked Avro schema: in full for the converter, and in canonical form for its fingerprint.

// tree returns the schema for encoding/json, with full names.
func (n *avroNode) tree(withDocs bool) any {
	clone := func(attributes object) object {
		out := maps.Clone(attributes)
		if !withDocs {
			delete(out, "doc")
		}
		return out
	}
	children := make([]any, len(n.children))
	for i, child := range n.children {
		children[i] = child.tree(withDocs)
	}
	switch {
	case n.kind == "reference":
		return n.name
	case n.kind == "union":
		return children
	case n.attributes == nil:
		return n.kind
	}
	out := clone(n.attributes)
	if n.name != "" { // The empty namespace keeps a name without dots from inheriting that of its new place.
		out["name"], out["namespace"] = n.name, ""
	}
	switch n.kind {
	case "array", "map":
		out[elementAttribute[n.kind]] = children[0]
	case "record":
		fields := make([]object, len(n.fields))
		for i, field := range n.fields {
			fields[i] = clone(field)
			fields[i]["type"] = children[i]
		}
		out["fields"] = fields
	}
	return out
}

// canonical returns the Parsing Canonical Form of Avro's specification.
func (n *avroNode) canonical() string {
	children := make([]string, len(n.children))
	for i, child := range n.children {
		children[i] = child.canonical()
	}
	switch n.kind {
	case "reference":
		return `"` + n.name + `"`
	case "union":
		return "[" + strings.Join(children, ",") + "]"
	case "array", "map":
		return fmt.Sprintf(`{"type":"%s","%s":%s}`, n.kind, elementAttribute[n.kind], children[0])
	case "enum":
		symbols, _ := json.Marshal(n.attributes["symbols"])
		return fmt.Sprintf(`{"name":"%s","type":"enum","symbols":%s}`, n.name, symbols)
	case "fixed":
		return fmt.Sprintf(`{"name":"%s","type":"fixed","size":%v}`, n.name, n.attributes["size"])
	case "record":
		for i, field := range n.fields {
			children[i] = fmt.Sprintf(`{"name":"%s","type":%s}`, field["name"], children[i])
		}
		return fmt.Sprintf(`{"name":"%s","type":"record","fields":[%s]}`, n.name, strings.Join(children, ","))
	}
	return `"` + n.kind + `"`
}

// The single-object encoding starts with a marker and the CRC-64-AVRO of the canonical form, lowest byte first.
const (
	singleObjectMarker     = "\xc3\x01"
	singleObjectHeaderSize = len(singleObjectMarker) + 8
	// crc64Avro is both the polynomial and the initial value.
	crc64Avro uint64 = 0xc15d213aa4d7a795
)

func singleObjectHeader(linked *avroNode) string {
	// Package crc64 inverts the sum before and after, and Avro does not.
	fingerprint := ^crc64.Update(^crc64Avro, crc64.MakeTable(crc64Avro), []byte(linked.canonical()))
	return string(binary.LittleEndian.AppendUint64([]byte(singleObjectMarker), fingerprint))
}

func hasSingleObjectHeader(written []byte) bool {
	return len(written) >= singleObjectHeaderSize && string(written[:len(singleObjectMarker)]) == singleObjectMarker
}
