package schemafiles

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func writeFolder(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func wantShop(t *testing.T, dir string) {
	t.Helper()
	usual := writeFolder(t, shop())
	for format, written := range map[string]string{"protobuf:shop.Order": paidOrder, "avro:shop.Trip": paidTrip} {
		typ := mustLoad(t, dir, format)
		wantJSON(t, typ, written, paidJSON)
		if typ.Digest != mustLoad(t, usual, format).Digest {
			t.Errorf("%s has another digest", format)
		}
	}
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	for name, save := range map[string]func(string) string{
		"byte order mark": func(s string) string { return "\ufeff" + s },
		"CRLF":            strings.NewReplacer("\n", "\r\n").Replace,
		"CR":              strings.NewReplacer("\n", "\r").Replace,
		"Windows-1252":    strings.NewReplacer("€", "\x80").Replace,
		"UTF-16": func(s string) string {
			s, _ = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(s)
			return s
		},
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]string{"trip.avsc~": "{", "trip.avsc.bak": "{", "#order.proto#": "{", "._order.proto": "{", ".git/a.proto": "{", "order copy.proto": orderProto}
			for path, text := range shop() {
				files["src/"+path] = save(text)
			}
			wantShop(t, writeFolder(t, files))
		})
	}
}

func TestLinksOfAConfigMap(t *testing.T) {
	const data = "..2027_01_02_10_00_00.1"
	for _, isFlat := range []bool{true, false} {
		files, links := map[string]string{}, map[string]string{"..data": data, "cycle": ".", ".#trip.avsc": "an editor's lock"}
		for path, text := range shop() {
			if isFlat {
				path = filepath.Base(path)
			}
			top, _, _ := strings.Cut(path, "/")
			files[data+"/"+path], links[top] = text, "..data/"+top
		}
		dir := writeFolder(t, files)
		for name, target := range links {
			if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		wantShop(t, dir)
	}
}

func TestLimits(t *testing.T) {
	for _, c := range []struct {
		files, bytes int
		want         string
	}{{1, maxFileBytes + 1, "more than 1 MiB"}, {17, maxFileBytes, "more than 16 MiB"}, {maxEntries, 1, "more than 10000 files"}} {
		dir := writeFolder(t, map[string]string{"content": strings.Repeat(" ", c.bytes)})
		for i := range c.files {
			if err := os.Link(dir+"/content", fmt.Sprintf("%s/%d.proto", dir, i)); err != nil {
				t.Fatal(err)
			}
		}
		_, err := Load(dir)
		wantError(t, err, c.want)
	}
	files := shop()
	for i := range maxVersions {
		files[fmt.Sprint(i, ".avsc")] = strings.Replace(moneyAvro, "cents", fmt.Sprint("c", i), 1)
	}
	_, err := loadType(writeFolder(t, files), "avro:shop.Trip")
	wantError(t, err, "more than 64 versions")
}
