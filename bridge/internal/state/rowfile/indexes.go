package rowfile

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// Chunks passes the chunks of an index to emit. A chunk is valid only during the call.
type Chunks = func(emit func(chunk []byte) error) error

// Saves use two buckets in turn, so that the previous save stays intact until the next one is complete.
func indexBucket(saves uint64) []byte { return strconv.AppendUint([]byte("index "), saves%2, 10) }

func chunkKey(name string, i int) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(name), 0), uint32(i))
}

func dropBucket(tx *bbolt.Tx, name []byte) error {
	if err := tx.DeleteBucket(name); !errors.Is(err, bolterrors.ErrBucketNotFound) {
		return err
	}
	return nil
}

// Save replaces the indexes and the note: all of them, or after a crash none.
func (f *File) Save(indexes map[string]Chunks, note json.RawMessage) error {
	saves := f.Head().Saves + 1
	counts := make(map[string]int)
	var keys, values [][]byte
	size, first := 0, true
	flush := func(last bool) error {
		if size > 0 {
			if err := f.dir.room(f.topic, int64(size)); err != nil {
				return err
			}
		}
		defer func() { keys, values, size, first = nil, nil, 0, false }()
		return f.update(func(tx *bbolt.Tx, head *Head) error {
			if first { // a crash may have left an unfinished save in the bucket
				if err := dropBucket(tx, indexBucket(saves)); err != nil {
					return err
				}
			}
			b, err := tx.CreateBucketIfNotExists(indexBucket(saves))
			for i := 0; i < len(keys) && err == nil; i++ {
				err = b.Put(keys[i], values[i])
			}
			if err != nil || !last {
				return err
			}
			head.Saves, head.Chunks, head.Note = saves, counts, note
			return dropBucket(tx, indexBucket(saves-1))
		})
	}
	for name, chunks := range indexes {
		err := chunks(func(chunk []byte) error {
			key := chunkKey(name, counts[name])
			counts[name]++
			keys = append(keys, key)
			values = append(values, seal(uint32(saves), key, slices.Concat(make([]byte, sealBytes), chunk)))
			size += len(chunk)
			if size < 4*stepBytes {
				return nil
			}
			return flush(false)
		})
		if err != nil {
			return err
		}
	}
	return flush(true)
}

// Index returns the chunks of a saved index.
func (f *File) Index(name string) Chunks {
	return func(emit func([]byte) error) error {
		head := f.Head()
		var chunk []byte
		for i := range head.Chunks[name] {
			err := f.view(func(tx *bbolt.Tx) error {
				key := chunkKey(name, i)
				if b := tx.Bucket(indexBucket(head.Saves)); b != nil {
					f.preload(b, key)
					if value, ok := unseal(uint32(head.Saves), key, b.Get(key)); ok {
						chunk = append(chunk[:0], value...)
						return nil
					}
				}
				return fmt.Errorf("%w: the index of %s", ErrDamaged, name)
			})
			if err == nil {
				err = emit(chunk)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}
