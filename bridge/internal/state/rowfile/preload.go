package rowfile

import (
	"bytes"
	"encoding/binary"
	"sort"
	"sync"

	"go.etcd.io/bbolt"
)

// bbolt reads through mmap. A page that is not in memory then costs a fault for each 4 KiB, one after the
// other, and Go cannot run anything else on that core meanwhile: an index on a cold disk would stop live
// records. So its pages are first read by system calls.
//
// To find them this file looks into bbolt's branch pages. It is only a hint: if it misreads them, reads
// are slower, not wrong.

const (
	pageSize = 16 << 10

	// A page's header has its id (8 bytes), flags (2), number of elements (2) and number of overflow pages
	// (4). In a branch page the elements follow, each with the distance to its key (4), the key's length (4)
	// and the id of a child page (8).
	pageHeader    = 16
	branchFlag    = 1
	branchElement = 16
	maxDepth      = 8
)

type page [pageSize]byte

var pages = sync.Pool{New: func() any { return new(page) }}

// preload brings the leaf of a key into memory.
func (f *File) preload(b *bbolt.Bucket, key []byte) {
	if b.Root() == 0 { // a small bucket is within its parent's page
		return
	}
	p := pages.Get().(*page)
	id := int64(b.Root())
	defer pages.Put(p)
	for range maxDepth {
		if _, err := f.raw.ReadAt(p[:], id*pageSize); err != nil {
			return // bbolt will get the same error
		}
		if !p.isBranch() {
			f.preloadPages(p, id+1, min(int64(binary.NativeEndian.Uint32(p[12:])), stepBytes/pageSize))
			return
		}
		id = int64(p.child(p.find(key)))
	}
}

// preloadPages reads pages that follow each other.
func (f *File) preloadPages(into *page, first, n int64) {
	const atOnce = 8 // pages for each hint; the kernel may cut a longer read-ahead short
	for i := int64(0); i < n; i += atOnce {
		adviseWillNeed(f.raw, (first+i)*pageSize, min(atOnce, n-i)*pageSize)
	}
	for i := range n {
		_, _ = f.raw.ReadAt(into[:], (first+i)*pageSize)
	}
}

func (p *page) isBranch() bool {
	return binary.NativeEndian.Uint16(p[8:]) == branchFlag && p.count() > 0 && pageHeader+p.count()*branchElement <= pageSize
}

func (p *page) count() int { return int(binary.NativeEndian.Uint16(p[10:])) }

func (p *page) child(i int) uint64 {
	return binary.NativeEndian.Uint64(p[pageHeader+i*branchElement+8:])
}

// find returns the element of a branch below which a key is.
func (p *page) find(key []byte) int {
	return max(0, sort.Search(p.count(), func(i int) bool {
		element := p[pageHeader+i*branchElement:]
		from := uint64(binary.NativeEndian.Uint32(element))
		to := from + uint64(binary.NativeEndian.Uint32(element[4:]))
		return to > uint64(len(element)) || bytes.Compare(element[from:to], key) > 0
	})-1)
}
