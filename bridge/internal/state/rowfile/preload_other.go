//go:build !linux

package rowfile

import "os"

const firstMapping = 0 // on Windows, bbolt would grow the file to the size of its memory map

func willRead(*os.File, int64, int64) {}

func noReadAhead(*os.File) {}

func readCached(*os.File, []byte, int64) bool { return false }
