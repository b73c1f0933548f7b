package schemafiles

import (
	"encoding/base64"
	"errors"
	"io/fs"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

var errNoDescriptorSet = errors.New("want a folder, or a binary descriptor set from `protoc --include_imports -o FILE` or `buf build -o FILE.binpb`")

func loadDescriptorSet(name string, info fs.FileInfo) (*Set, error) {
	content, err := readFile(name, info, maxTotalBytes)
	if err != nil {
		return nil, err
	}
	return parseDescriptorSet(content)
}

// parseDescriptorSet reads a FileDescriptorSet. An image of buf is one with additional fields.
func parseDescriptorSet(content []byte) (*Set, error) {
	var set descriptorpb.FileDescriptorSet
	err := proto.UnmarshalOptions{DiscardUnknown: true, RecursionLimit: maxDepth}.Unmarshal(content, &set)
	if err != nil || len(set.File) == 0 {
		return nil, errNoDescriptorSet
	}
	files := newProtoFiles()
	files.isDescriptorSet = true
	for _, descriptor := range set.File {
		encoded, err := proto.Marshal(descriptor)
		if err != nil {
			return nil, err
		}
		// Registries have descriptors as Base64 too, so the compiler takes that in place of the source.
		source := file{path: descriptor.GetName(), text: base64.StdEncoding.EncodeToString(encoded)}
		if err := files.add(source, descriptor); err != nil {
			return nil, err
		}
	}
	s := newSet(nil)
	s.protobuf = func() (*protoFiles, error) { return files, nil }
	return s, nil
}
