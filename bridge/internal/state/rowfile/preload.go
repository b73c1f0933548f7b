package rowfile

import (
	"bytes"
	"encoding/binary"
	"sort"
	"sync"

	"go.etcd.io/bbolt"
)

// This file prefetches bbolt's pages. bbolt reads through mmap, so data that is not in the page cache costs one
// blocking page fault for each 4 KiB, and the Go scheduler cannot use the core meanwhile. Loading an index from a cold
// disk would then stall the delivery of live records. Reading the pages with system calls first avoids the faults.
//
// To find the pages, the code parses bbolt's branch pages. That is only an optimization: if it misreads them, reads get
// slower but stay correct.

const (
	pageSize = 16 << 10

	// A bbolt page begins with its id (8 bytes), flags (2), number of elements (2) and number of overflow pages (4). In
	// a branch page the elements follow, each with the distance to its key (4), the key's length (4) and the id of a
	// child page (8).
	pageHeader    = 16
	branchFlag    = 1
	branchElement = 16
	maxDepth      = 8
)

type page [pageSize]byte

var pages = sync.Pool{New: func() any { return new(page) }}

// preload reads the bbolt leaf page that contains a key into the kernel's page cache.
func (f *File) preload(b *bbolt.Bucket, key []byte) {
	if b.Root() == 0 { // A small bucket is stored inline in its parent's page.
		return
	}
	p := pages.Get().(*page)
	id := int64(b.Root())
	defer pages.Put(p)
	for range maxDepth {
		if _, err := f.dbFile.ReadAt(p[:], id*pageSize); err != nil {
			return // bbolt will get the same error.
		}
		if !p.isBranch() {
			f.preloadPages(p, id+1, min(int64(binary.NativeEndian.Uint32(p[12:])), maxReadBytes/pageSize))
			return
		}
		id = int64(p.child(p.find(key)))
	}
}

// preloadPages reads n consecutive pages into the kernel's page cache.
func (f *File) preloadPages(into *page, first, n int64) {
	const atOnce = 8 // Each hint covers this many pages, because the kernel may shorten a longer read-ahead.
	for i := int64(0); i < n; i += atOnce {
		adviseWillNeed(f.dbFile, (first+i)*pageSize, min(atOnce, n-i)*pageSize)
	}
	for i := range n {
		_, _ = f.dbFile.ReadAt(into[:], (first+i)*pageSize)
	}
}

func (p *page) isBranch() bool {
	return binary.NativeEndian.Uint16(p[8:]) == branchFlag && p.count() > 0 && pageHeader+p.count()*branchElement <= pageSize
}

func (p *page) count() int { return int(binary.NativeEndian.Uint16(p[10:])) }

func (p *page) child(i int) uint64 {
	return binary.NativeEndian.Uint64(p[pageHeader+i*branchElement+8:])
}

// find returns the index of the element in a branch page whose subtree contains a key.
func (p *page) find(key []byte) int {
	return max(0, sort.Search(p.count(), func(i int) bool {
		element := p[pageHeader+i*branchElement:]
		from := uint64(binary.NativeEndian.Uint32(element))
		to := from + uint64(binary.NativeEndian.Uint32(element[4:]))
		return to > uint64(len(element)) || bytes.Compare(element[from:to], key) > 0
	})-1)
}
