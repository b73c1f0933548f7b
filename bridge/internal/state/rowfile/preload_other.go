//go:build !linux

package rowfile

import "os"

const firstMapping = 0 // Windows would make the file that large

func willRead(*os.File, int64, int64) {}

func noReadAhead(*os.File) {}

func readCached(*os.File, []byte, int64) bool { return false }
