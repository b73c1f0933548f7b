// Package reload keeps a value up to date with the files from which it is made, such as
// certificates, keys and secrets that are replaced while a process runs. Of our packages it imports
// only internal/usertext, so that every package can use it.
package reload

import (
	"crypto/sha256"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/usertext"
)

// checkEvery is how long a value is used before its files are read again. Only their content is
// compared, because modification times are unreliable. In a Kubernetes volume, for example, the
// files are links, and a link's own time stays the same when the content changes.
const checkEvery = time.Second

// A Value is made from files, and made again when they change. It has no goroutine: the files are
// checked when a caller asks for the value. Its methods may be called from any goroutine.
//
//  1. If the new files cannot be used, the old value stays.
//  2. This is reported once for each state of the files, when that state is found a second time.
//     The reason: two files are usually replaced one after the other, and do not match in between.
//  3. Only one caller at a time checks the files. The others use the current value, so a file
//     system that hangs delays only one caller.
type Value[T any] struct {
	read   func() ([][]byte, error)
	parse  func([][]byte) (T, error)
	report func(T, error)

	now atomic.Pointer[T]

	mu       sync.Mutex // held while the files are checked
	checked  time.Time
	content  [sha256.Size]byte // hash of the files of the current value
	broken   [sha256.Size]byte // hash of the last files that could not be used; zero: none
	reported bool              // the state in broken was reported
}

// New reads files and makes a value from their content, or returns the first error of either step.
//
// Get calls tell, if it is not nil, with each new value. If the new files cannot be used, it calls
// tell with the old value and the error. If the old files are then restored, it calls tell with
// the old value and no error. tell must not call Get.
func New[T any](read func() ([][]byte, error), parse func([][]byte) (T, error), tell func(T, error)) (*Value[T], error) {
	v := &Value[T]{read: read, parse: parse, report: tell, checked: time.Now()}
	content, err := read()
	if err != nil {
		return nil, err
	}
	value, err := parse(content)
	if err != nil {
		return nil, err
	}
	v.now.Store(&value)
	v.content = sum(content)
	return v, nil
}

// PEM returns a function for New that reads files of certificates and keys.
func PEM(names ...string) func() ([][]byte, error) {
	return func() ([][]byte, error) {
		content := make([][]byte, len(names))
		for i, name := range names {
			var err error
			if content[i], err = usertext.ReadFile(name, usertext.PEM); err != nil {
				return nil, err
			}
		}
		return content, nil
	}
}

// Get returns the value. It checks the files first if the last check was at least a second ago.
func (v *Value[T]) Get() T {
	v.check(time.Now())
	return *v.now.Load()
}

func (v *Value[T]) check(now time.Time) {
	if !v.mu.TryLock() {
		return
	}
	defer v.mu.Unlock()
	if now.Sub(v.checked) < checkEvery {
		return
	}
	v.checked = now
	content, err := v.read()
	state := sum(content)
	if err != nil {
		state = sha256.Sum256([]byte(err.Error()))
	}
	if err == nil && state == v.content {
		if v.reported {
			v.notify(nil)
		}
		v.broken, v.reported = [sha256.Size]byte{}, false
		return
	}
	// Parse the content even if it was invalid before: a certificate may have become valid since.
	if err == nil {
		var value T
		if value, err = v.parse(content); err == nil {
			v.now.Store(&value)
			v.content, v.broken, v.reported = state, [sha256.Size]byte{}, false
			v.notify(nil)
			return
		}
	}
	switch {
	case state != v.broken:
		v.broken, v.reported = state, false
	case !v.reported:
		v.reported = true
		v.notify(err)
	}
}

func (v *Value[T]) notify(err error) {
	if v.report != nil {
		v.report(*v.now.Load(), err)
	}
}

// sum returns a hash of the files' content.
func sum(content [][]byte) (s [sha256.Size]byte) {
	h := sha256.New()
	for _, b := range content {
		_ = binary.Write(h, binary.BigEndian, uint64(len(b)))
		_, _ = h.Write(b)
	}
	h.Sum(s[:0])
	return s
}
