package kafkatest

import (
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"runtime"
)

// When a broker starts, the JVM spends most of the time loading and verifying some ten thousand
// classes. A class data sharing archive has them prepared, which halves that time (measured with
// 4.3.1: 1.7 instead of 3.0 s of processor time).
//
// The JVM writes the archive when it shuts down normally, if a flag was set at its start. The first
// shared cluster of a version on a machine does that. It takes three seconds at the end of that
// test binary, once. All later brokers and tools use the archive. The JVM itself checks whether the
// archive fits the JVM and the jars, and ignores it if not.

// archiveFile returns the file of the archive for a JVM and a folder of jars. It is in that folder,
// with a name that depends on the JVM.
func archiveFile(java, jars string) string {
	real, err := filepath.EvalSymlinks(java)
	if err != nil {
		real = java
	}
	h := fnv.New32a()
	fmt.Fprint(h, runtime.GOARCH, jvmFlags, real)
	if info, err := os.Stat(real); err == nil {
		fmt.Fprint(h, info.Size(), info.ModTime().UnixNano())
	}
	return filepath.Join(jars, fmt.Sprintf("broker-%08x.jsa", h.Sum32()))
}

// archiveFlags returns the JVM flags that use the archive, or nil if there is none.
func (s *source) archiveFlags() []string {
	if _, err := os.Stat(s.archive); err != nil {
		return nil
	}
	return []string{"-XX:SharedArchiveFile=" + s.archive}
}

// archiveFlags returns the JVM flags that use the archive. If there is none, and the cluster may
// write one (cluster.training), it returns the flags that write it to the file newArchive.
func (k *cluster) archiveFlags() []string {
	flags := k.source.archiveFlags()
	if flags == nil && k.training && k.source.archive != "" {
		return []string{"-XX:ArchiveClassesAtExit=" + k.newArchive()}
	}
	return flags
}

// newArchive returns a file on the same file system as the archive, so that it can be renamed.
func (k *cluster) newArchive() string {
	return fmt.Sprintf("%s.%d", k.source.archive, os.Getpid())
}

// finish ends a shared cluster. If its JVM must write an archive, the cluster is shut down
// normally, otherwise it is killed.
func (k *cluster) finish() {
	if k.training && k.source.archive != "" {
		if _, err := os.Stat(k.source.archive); err != nil {
			for _, n := range k.nodes {
				if p := k.process(n); p != nil && p.stop(adminTimeout) {
					// If another test binary was faster, its archive is as good. A missing one only
					// costs time.
					_ = os.Rename(k.newArchive(), k.source.archive)
				}
			}
		}
		_ = os.Remove(k.newArchive())
	}
	k.kill()
}
