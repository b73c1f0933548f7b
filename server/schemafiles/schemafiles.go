// Package schemafiles reads the schemas of TIDEWIRE_SCHEMA_FILES, for topics whose records do not name a schema of a
// registry. It finds the files, resolves the names between them, and selects a record's version of an Avro schema.
// Package schema does the conversion.
//
// Unlike a registry's schemas, these do not go through the Raft log. A record does not say which file it was written
// with, so the log could only bind it to the file that its coordinator happened to have, and a file that came too late
// could never correct it. So files are a setting: they are read once, and a type's Digest is part of the name of its
// topic's format. Nodes share caches and indexes, and let a list resume, only under equal names.
package schemafiles

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/kafkaio/schema"
)

// An Encoding is the part of a format before the name of the type.
type Encoding string

// These are the encodings of TIDEWIRE_KAFKA_FORMATS.
const (
	Protobuf Encoding = "protobuf"
	// Avro reads records with or without the header of the single-object encoding, and writes none.
	Avro Encoding = "avro"
	// AvroRaw takes every byte of a record for its fields, even if they look like a header.
	AvroRaw Encoding = "avro-raw"
	// AvroSingleObject requires that header, and writes it.
	AvroSingleObject Encoding = "avro-single-object"
)

// IsValid reports whether e is one of the constants.
func (e Encoding) IsValid() bool {
	return e == Protobuf || e == Avro || e == AvroRaw || e == AvroSingleObject
}

// A Set has the files of a folder or a descriptor set. Those of a language are parsed only if a topic uses it.
type Set struct {
	protobuf func() (*protoFiles, error)
	avro     func() *avroFiles
}

func newSet(files []file) *Set {
	return &Set{
		protobuf: sync.OnceValues(func() (*protoFiles, error) { return parseProtoFiles(files) }),
		avro:     sync.OnceValue(func() *avroFiles { return parseAvroFiles(files) }),
	}
}

// Type compiles the type with a full name. namedUnions is as in schema.RegistryConfig.
func (s *Set) Type(encoding Encoding, name string, namedUnions bool) (*Type, error) {
	versions, err := s.versions(encoding, name, namedUnions)
	if err != nil {
		return nil, err
	}
	digest := sha256.New()
	fmt.Fprintf(digest, "%s %s %t", encoding, name, namedUnions)
	for _, v := range versions {
		digest.Write(v.digest[:])
	}
	t := &Type{Digest: hex.EncodeToString(digest.Sum(nil)[:8]), name: name, encoding: encoding, versions: versions}
	t.Model = sync.OnceValue(func() *schema.Model {
		model, _ := versions[0].Model(strings.TrimSuffix(name, avroSuffix))
		return model
	})
	return t, nil
}

func (s *Set) versions(encoding Encoding, name string, namedUnions bool) ([]version, error) {
	if encoding == Protobuf {
		files, err := s.protobuf()
		if err != nil {
			return nil, err
		}
		only, err := files.compile(name)
		return []version{only}, err
	}
	return s.avro().compile(name, namedUnions)
}
