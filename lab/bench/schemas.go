package bench

import (
	"encoding/binary"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// written is a way to encode values with a schema. The nodes get the schema from a registry.
// Clients get the layout in value.go, except that Protobuf's JSON has quotes around t.
type written struct {
	kind, schema string
	prefix       []byte // first bytes of each value: its schema and, with Protobuf, its type
	add          func(dst []byte, t int64, n, filler []byte) []byte
}

// writtenBy has the encoding for each server whose values are not JSON.
var writtenBy = map[string]*written{
	ServerAvro: {"AVRO", `{"type":"record","name":"Bench","fields":[{"name":"t","type":"long"},{"name":"n","type":"string"},{"name":"p","type":"string"}]}`,
		[]byte{0, 0, 0, 0, 1}, func(dst []byte, t int64, n, filler []byte) []byte {
			dst = binary.AppendVarint(dst, t)
			dst = append(binary.AppendVarint(dst, int64(len(n))), n...)
			return append(binary.AppendVarint(dst, int64(len(filler))), filler...)
		}},
	ServerProtobuf: {"PROTOBUF", `syntax = "proto3"; message Bench { int64 t = 1; string n = 2; string p = 3; }`,
		[]byte{0, 0, 0, 0, 1, 0}, func(dst []byte, t int64, n, filler []byte) []byte {
			dst = protowire.AppendVarint(protowire.AppendTag(dst, 1, protowire.VarintType), uint64(t))
			dst = protowire.AppendBytes(protowire.AppendTag(dst, 2, protowire.BytesType), n)
			return protowire.AppendBytes(protowire.AppendTag(dst, 3, protowire.BytesType), filler)
		}},
}

// value returns an encoded value whose JSON has size bytes.
func (w *written) value(t int64, n uint64, size int) []byte {
	filler := make([]byte, size-MinSize)
	for i := range filler {
		filler[i] = 'x'
	}
	return w.add(append(make([]byte, 0, size), w.prefix...), t, appendDigits(nil, n, countDigits), filler)
}

// registry starts a schema registry that has only this schema.
func (w *written) registry() (_ *http.Server, url string, err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, "", err
	}
	answer, err := json.Marshal(map[string]string{"schema": w.schema, "schemaType": w.kind})
	if err != nil {
		return nil, "", err
	}
	srv := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/associations/") {
			http.NotFound(to, r)
			return
		}
		to.Header().Set("Content-Type", "application/json")
		_, _ = to.Write(answer)
	})}
	go func() { _ = srv.Serve(ln) }() // until it is closed
	return srv, "http://" + ln.Addr().String(), nil
}
