package rowfile

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/diskfull"
)

// checkRows checks that both Scan and GetAll return exactly the wanted records of partition 0.
func checkRows(t *testing.T, f *File, want []port.Record) {
	t.Helper()
	got, err := scan(f, 0, 0)
	if must(t, err); !reflect.DeepEqual(got, want) {
		t.Fatalf("Scan has %d records, want %d", len(got), len(want))
	}
	must(t, get(f, 0, offsetsOf(want), func(r *port.Record) bool {
		if !reflect.DeepEqual(r, &want[0]) {
			t.Fatalf("GetAll has a wrong record at %d", want[0].Offset)
		}
		want = want[1:]
		return true
	}))
}

// A Debezium event is about ten times as large as its table row, because it includes the schema. On disk it must take
// at most twice the row's size.
func TestDebeziumRowsCompressWell(t *testing.T) {
	other := strings.Repeat("abc", 5) + " height width depth weight colour material origin supplier shelf barcode tax discount"
	for name, atOnce := range map[string]port.Offset{"one at a time": 1, "in batches": 100} {
		d := NewDir(t.TempDir(), 0)
		d.segmentBytes = 256 << 10
		f := open(t, d, "orders")
		var all []port.Record
		for from := port.Offset(0); from < 1000; from += atOnce {
			batch := debeziumBatch([]string{"orders", other}[from/500], from, from+atOnce)
			must(t, f.Append([]Batch{batch}, nil))
			all = append(all, batch.Records...)
			if from == 300 {
				must(t, f.Close())
				f = open(t, d, "orders")
			}
		}
		checkRows(t, f, all)
		checkSegments(t, f, len(all))
		_, row := debeziumRow("orders", 0)
		each := int(f.RowBytes()) / len(all)
		t.Logf("%s: a row of %d bytes in a record of %d takes %d", name, len(row), len(all[0].Value), each)
		if each > 2*len(row) || len(f.segments) < 3 {
			t.Errorf("%s: that is too much, or %d segments are too few", name, len(f.segments))
		}
	}
}

// A dictionary is user data, so it must leave the disk when its row is removed. The rows that were compressed with it
// must stay readable.
func TestDictionaryIsRemovedWithItsRow(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	f, batch := open(t, d, "orders"), debeziumBatch("orders", 0, 100)
	must(t, errors.Join(f.Append([]Batch{batch}, nil), f.Commit()))
	onDisk := func(text []byte) (found bool) {
		must(t, filepath.WalkDir(d.path, func(path string, e os.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			b, err := os.ReadFile(path)
			found = found || bytes.Contains(b, text)
			return err
		}))
		return found
	}
	secret := batch.Records[0].Key
	if !bytes.Contains(f.segments[0].dictionaries[0].record, secret) || !onDisk(secret) {
		t.Fatal("the first row is not the dictionary")
	}
	before := f.RowBytes()
	must(t, compact(&Compaction{File: f, To: []port.Offset{100}, Keep: [][]port.Offset{offsetsOf(batch.Records[1:])}}))
	if onDisk(secret) || f.RowBytes() > before+before/8 {
		t.Errorf("the row is still there, or %d bytes have become %d", before, f.RowBytes())
	}
	must(t, f.Close())
	checkRows(t, open(t, d, "orders"), batch.Records[1:])
}

// The rows of an Append that was rejected are not on disk, so they must not become dictionaries for later rows.
func TestRejectedRowsAreNoDictionaries(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	f := open(t, d, "orders")
	small := Batch{To: Checkpoint{Next: 1}, Records: []port.Record{{Key: []byte("k")}}}
	must(t, f.Append([]Batch{small}, nil))
	d.freeSpace = func(string) (int64, error) { return 0, nil }
	if err := f.Append([]Batch{debeziumBatch("refused", 1, 10)}, nil); err == nil {
		t.Fatal("the disk is not full")
	}
	d.freeSpace = diskfull.FreeBytes
	batch := debeziumBatch("orders", 1, 10)
	must(t, errors.Join(f.Append([]Batch{batch}, nil), f.Close()))
	checkRows(t, open(t, d, "orders"), append(small.Records, batch.Records...))
}

// Rows that compress badly, and rows that users have published, are stored uncompressed, in the format that older
// builds can read.
func TestRowsThatAreNotCompressed(t *testing.T) {
	published := debeziumBatch("orders", 0, 50)
	for i := range published.Records {
		published.Records[i].Headers = []port.Header{{Key: port.HeaderUser, Value: []byte("anna")}}
	}
	for _, batch := range []Batch{published, newBatch(rand.New(rand.NewPCG(1, 9)), 0, 0, 500, 2000)} {
		f := open(t, NewDir(t.TempDir(), 0), "orders")
		must(t, f.Append([]Batch{batch}, nil))
		must(t, compact(&Compaction{File: f, To: []port.Offset{batch.To.Next}, Keep: [][]port.Offset{offsetsOf(batch.Records[1:])}}))
		if f.Header().Format != formatPlain || len(f.segments[0].dictionaries) > 0 {
			t.Errorf("format %d, with %d dictionaries", f.Header().Format, len(f.segments[0].dictionaries))
		}
	}
}

// releasedFile returns a directory with the file that release 01220a2f wrote for debeziumBatch("orders", 0, 10).
func releasedFile(t *testing.T) *Dir {
	b, err := os.ReadFile("testdata/01220a2f.tar.gz")
	must(t, err)
	unzipped, err := gzip.NewReader(bytes.NewReader(b))
	must(t, err)
	d := NewDir(t.TempDir(), 0)
	for files := tar.NewReader(unzipped); ; {
		h, err := files.Next()
		if err == io.EOF {
			return d
		}
		must(t, err)
		path := filepath.Join(d.path, h.Name)
		if h.Typeflag == tar.TypeDir {
			must(t, os.Mkdir(path, 0o700))
			continue
		}
		content, err := io.ReadAll(files)
		must(t, errors.Join(err, os.WriteFile(path, content, 0o600)))
	}
}

// A file that a release has written opens unchanged. Once it has compressed rows, its format version must change, so
// that the release discards it after a downgrade instead of misreading it.
func TestFileOfARelease(t *testing.T) {
	for name, change := range map[string]func(*File, []port.Record) []port.Record{
		"append": func(f *File, has []port.Record) []port.Record {
			batch := debeziumBatch("orders", 10, 20)
			must(t, f.Append([]Batch{batch}, nil))
			return append(has, batch.Records...)
		},
		"compaction": func(f *File, has []port.Record) []port.Record {
			must(t, compact(&Compaction{File: f, To: []port.Offset{10}, Keep: [][]port.Offset{offsetsOf(has[1:])}}))
			return has[1:]
		},
	} {
		d := releasedFile(t)
		f, has := open(t, d, "orders"), debeziumBatch("orders", 0, 10).Records
		checkRows(t, f, has)
		if keys, err := index(f, "keys"); err != nil || string(keys) != "index" || string(f.Header().Manifest) != `"note"` {
			t.Fatalf("%q, %v, %s", keys, err, f.Header().Manifest)
		}
		released := f.Header().Format
		has = change(f, has)
		must(t, f.Close())
		f = open(t, d, "orders")
		checkRows(t, f, has)
		if f.Header().Format == released {
			t.Errorf("%s: a release would misread the file", name)
		}
	}
}

// The checksum of a compressed row does not cover its dictionary, so dictionaries are verified when the file is opened.
func TestDamagedDictionary(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	f := open(t, d, "orders")
	must(t, f.Append([]Batch{debeziumBatch("orders", 0, 100)}, nil))
	_, err := f.segments[0].file.WriteAt([]byte("?"), 500)
	must(t, errors.Join(err, f.Close()))
	if _, err := d.Open("orders"); !errors.Is(err, ErrDamaged) {
		t.Fatal(err)
	}
}

// Identical rows grow a thousandfold when they are decompressed, and Scan must still limit its memory.
func TestScanDecompressesLittleAtATime(t *testing.T) {
	f, batch, value := open(t, NewDir(t.TempDir(), 0), "orders"), Batch{To: Checkpoint{Next: 300}}, make([]byte, 60_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	for at := range batch.To.Next {
		batch.Records = append(batch.Records, port.Record{Offset: at, Key: []byte("k"), Value: value})
	}
	must(t, f.Append([]Batch{batch}, nil))
	checkRows(t, f, batch.Records)
	must(t, f.Scan(0, 0, func(records []port.Record) error {
		if len(records)*len(value) > maxReadBytes+2*maxCompressBytes {
			t.Errorf("%d records at a time", len(records))
		}
		return nil
	}))
}

// Arbitrary bytes either decompress within the size limit or are rejected, and any compressed record decompresses to
// the original.
func FuzzCompressed(f *testing.F) {
	first, _ := debeziumRow("orders", 0)
	second, _ := debeziumRow("orders", 1)
	dictionaries := []dictionary{newDictionary(first.Value, 0)}
	f.Add(second.Value)
	f.Add(slices.Clone((&compressor{dictionaries: dictionaries}).compress(second.Value, 0)))
	f.Add([]byte{0, 0xff, 0xff, 0xff, 0x7f, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var buffer []byte
		_, _ = storedRow{b, true, dictionaries}.record(&buffer)
		if cap(buffer) > maxCompressBytes {
			t.Fatalf("%d bytes", cap(buffer))
		}
		if compressed := (&compressor{dictionaries: dictionaries, untilTrial: 1}).compress(b, 0); compressed != nil {
			if again, err := (storedRow{compressed, true, dictionaries}).record(&buffer); err != nil || !bytes.Equal(again, b) {
				t.Fatalf("%q, %v", again, err)
			}
		}
	})
}
