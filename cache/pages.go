package cache

import (
	"fmt"
	"slices"
	"sort"
	"sync/atomic"
	"unsafe"

	"github.com/minio/minlz"
)

// The arena of a packed segment is a sequence of pages, each of which is compressed by itself. So a reader of one
// record decompresses only its page. No record spans two pages, and a large record is a page by itself. The entries
// keep their offsets, which refer to the arena as it was before.

// defaultPageBytes is the most that a page of several records has before it is compressed. Larger pages save memory,
// but a single record takes longer to read: see BenchmarkPages.
const defaultPageBytes = 4 << 10

// pageTable locates the pages of one segment. It never changes.
type pageTable struct {
	id   uint64 // The id is unique in the process, so an unpacker can remember a page without keeping its segment alive.
	ends []pageEnd
}

// pageEnd says where a page ends before and after compression. A page that has kept its length is not compressed.
type pageEnd struct{ plain, packed uint32 }

var lastTableID atomic.Uint64

func (t *pageTable) bytes() int64 {
	if t == nil {
		return 0
	}
	return int64(unsafe.Sizeof(*t)) + int64(cap(t.ends))*int64(unsafe.Sizeof(pageEnd{}))
}

// isWorthUnpacking reports whether compression has saved enough to pay for the work of each reader.
func isWorthUnpacking(plain, packed int) bool { return packed < plain-plain/16 }

// compress replaces the arena of a segment by pages, unless it has them or they would save too little. It reads only
// what never changes, so it needs no lock if s is the caller's copy. It leaves s as it is if the packer gives up.
func (p *packer) compress(s *segment, pageBytes int) {
	if s.pages != nil {
		return
	}
	var ends []pageEnd
	var from uint32
	p.arena = p.arena[:0]
	for k := range s.entries {
		end := s.entries[k].end
		if end == from || k+1 < len(s.entries) && int(s.entries[k+1].end-from) <= pageBytes {
			continue
		}
		p.arena = append(p.arena, p.compressPage(s.arena[from:end])...)
		ends = append(ends, pageEnd{plain: end, packed: uint32(len(p.arena))})
		if !p.worked(int(end - from)) {
			return
		}
		from = end
	}
	table := &pageTable{id: lastTableID.Add(1), ends: clip(ends)}
	if isWorthUnpacking(len(s.arena), len(p.arena)+int(table.bytes())) {
		s.arena, s.pages = slices.Clone(p.arena), table
	}
}

// compressPage returns a page as it is stored. The result is valid until the next call.
func (p *packer) compressPage(plain []byte) []byte {
	p.page = slices.Grow(p.page[:0], max(0, minlz.MaxEncodedLen(len(plain))))
	packed := minlz.TryEncode(p.page, plain, minlz.LevelFastest)
	if packed == nil || !isWorthUnpacking(len(plain), len(packed)) {
		return plain
	}
	return packed
}

// A span says where the bytes of one record are. It stays valid without the log's lock.
type span struct {
	data     []byte // This is a compressed page if page is not zero, and otherwise has the bytes as they are.
	page     pageID
	from, to uint32 // These offsets refer to data after decompression.
}

type pageID struct {
	table  uint64
	number int
}

// span locates the frame or the content of entry i.
func (s *segment) span(i Index) span {
	from, to := s.frameStart(i), s.at(i).end
	if s.pages == nil {
		return span{data: s.arena, from: from, to: to}
	}
	if from == to {
		return span{}
	}
	ends := s.pages.ends
	n := sort.Search(len(ends), func(n int) bool { return ends[n].plain >= to })
	var start pageEnd
	if n > 0 {
		start = ends[n-1]
	}
	at := span{data: s.arena[start.packed:ends[n].packed], from: from - start.plain, to: to - start.plain}
	if len(at.data) < int(ends[n].plain-start.plain) {
		at.page = pageID{s.pages.id, n}
	}
	return at
}

// An unpacker decompresses pages. It keeps the last one, because the next record is often in it too.
type unpacker struct {
	page  pageID
	plain []byte
}

// bytes returns the bytes of a span. They are read-only, and valid until the next call.
func (u *unpacker) bytes(at span) []byte {
	if at.page == (pageID{}) {
		return at.data[at.from:at.to:at.to]
	}
	if at.page != u.page {
		plain, err := minlz.Decode(u.plain, at.data)
		if err != nil { // Only this process has written the page.
			panic(fmt.Sprintf("cache: page %d of %d bytes is damaged: %v", at.page.number, len(at.data), err))
		}
		u.page, u.plain = at.page, plain
	}
	return u.plain[at.from:at.to:at.to]
}
