package schemafiles

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/tidewire/tidewire/bridge/port"
)

// These limits make the start fail quickly if the setting names a whole repository or disk.
const (
	maxEntries    = 10_000 // It counts folders and files of any kind.
	maxFileBytes  = port.MaxSchema
	maxTotalBytes = 16 << 20
)

const (
	protoSuffix = ".proto"
	avroSuffix  = ".avsc"
)

// A file is the source of a schema.
type file struct {
	path string // It is relative to the folder, and has slashes.
	text string
}

func suffixOf(name string) string { return strings.ToLower(path.Ext(name)) }

func isSchemaFile(name string) bool {
	return suffixOf(name) == protoSuffix || suffixOf(name) == avroSuffix
}

// Load reads a folder with its subfolders, or a descriptor set.
func Load(root string) (*Set, error) {
	info, err := os.Stat(root)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		siblings, _ := namesIn(filepath.Dir(filepath.Clean(root)))
		return nil, fmt.Errorf("there is no such folder or file%s", suggest(filepath.Base(root), siblings))
	case err != nil:
		return nil, err
	case !info.IsDir() && isSchemaFile(root):
		return nil, fmt.Errorf("want the folder that has this file: %s", filepath.Dir(root))
	case !info.IsDir():
		return loadDescriptorSet(root, info)
	}
	f := folder{root: root, visited: make(map[string]bool)}
	if err := f.walk("."); err != nil {
		return nil, err
	}
	if len(f.files) == 0 {
		return nil, errors.New("the folder has no .proto or .avsc file. For a descriptor set, name its file")
	}
	return newSet(f.files), nil
}

// A folder collects schema files. It follows symbolic links, of which a mounted ConfigMap consists.
type folder struct {
	root    string
	visited map[string]bool // It has the real paths of folders, because links may form a cycle.
	entries int
	bytes   int
	files   []file
}

func (f *folder) walk(dir string) error {
	resolved, err := filepath.EvalSymlinks(filepath.Join(f.root, dir))
	if err != nil || f.visited[resolved] {
		return err
	}
	f.visited[resolved] = true
	names, err := namesIn(resolved)
	if err != nil {
		return err
	}
	f.entries += len(names)
	if f.entries > maxEntries {
		return fmt.Errorf("it has more than %d files and folders: want a folder with only the schemas", maxEntries)
	}
	for _, name := range names {
		// Editors, git, macOS and Kubernetes keep copies under hidden names.
		if strings.HasPrefix(name, ".") || name == "lost+found" {
			continue
		}
		if err := f.add(path.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

func (f *folder) add(name string) error {
	full := filepath.Join(f.root, name)
	info, err := os.Stat(full)
	switch {
	case err == nil && info.IsDir():
		return f.walk(name)
	case !isSchemaFile(name):
		return nil
	case err != nil:
		return err
	}
	content, err := readFile(full, info, maxFileBytes)
	if err != nil {
		return err
	}
	f.bytes += len(content)
	if f.bytes > maxTotalBytes {
		return fmt.Errorf("its schemas have more than %d MiB: want a folder with only those of the topics", maxTotalBytes>>20)
	}
	f.files = append(f.files, file{path: name, text: textOf(content)})
	return nil
}

// namesIn returns the sorted names in a folder. It stops as soon as there are too many.
func namesIn(dir string) ([]string, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(maxEntries + 1)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	slices.Sort(names)
	return names, nil
}

func readFile(name string, info fs.FileInfo, maxBytes int64) ([]byte, error) {
	switch {
	case !info.Mode().IsRegular(): // A pipe would block the start.
		return nil, fmt.Errorf("%s is not a regular file", name)
	case info.Size() > maxBytes:
		return nil, fmt.Errorf("%s has more than %d MiB", name, maxBytes>>20)
	}
	return os.ReadFile(name)
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// textOf returns a file as UTF-8 with line feeds. Windows may save it with a byte order mark, or as UTF-16.
func textOf(content []byte) string {
	// These decoders replace invalid bytes, and do not fail.
	text, _, _ := transform.Bytes(unicode.BOMOverride(unicode.UTF8.NewDecoder()), content)
	return lineEnds.Replace(string(text))
}
