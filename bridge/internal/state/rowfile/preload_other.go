//go:build !linux

package rowfile

import "os"

const initialMmapSize = 0 // On Windows, bbolt would grow the file to the size of its memory map.

func adviseWillNeed(*os.File, int64, int64) {}

func adviseRandom(*os.File) {}

func readCached(*os.File, []byte, int64) bool { return false }
