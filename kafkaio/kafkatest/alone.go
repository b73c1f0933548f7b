package kafkatest

import (
	"context"
	"errors"
	"path/filepath"
)

// Alone is a real Kafka that does not belong to a test, for programs that measure against one.
type Alone struct{ k *cluster }

// StartAlone starts a Kafka with its data in dir and waits until all its brokers answer. jvm are
// flags for their JVMs. They override the flags for tests. The Kafka ends with Close, or with this
// process.
func StartAlone(o Options, dir string, jvm ...string) (*Alone, error) {
	k, err := startWith(o, dir, false, jvm)
	if err != nil {
		return nil, err
	}
	return &Alone{k}, nil
}

// Brokers returns the host:port of every broker.
func (a *Alone) Brokers() []string { return a.k.addresses(func(n *node) int { return n.plain }) }

// Release returns the running version, if it is known.
func (a *Alone) Release() string { return a.k.source.release() }

// Close kills the brokers. Their data stays in dir.
func (a *Alone) Close() { a.k.kill() }

var errNoJVM = errors.New("a Kafka with a network of its own needs a JVM and Maven")

// A Release is a version of Kafka, for programs that set up a cluster themselves.
type Release struct{ source *source }

// FindRelease finds a version with the scripts of the source tree at root, which download it if
// necessary. It needs a JVM.
func FindRelease(root, version string) (Release, error) {
	s, err := lookWith(filepath.Join(root, "testdata", "kafka"), version)
	if err == nil && s.jars == "" {
		err = errNoJVM
	}
	return Release{s}, err
}

// Name returns the number of the release, such as 4.1.0.
func (r Release) Name() string { return r.source.release() }

// LayOut makes dir the folder of the broker with this id. The log.dirs property must be dir/log.
func (r Release) LayOut(dir string, id int, properties string) error {
	return r.source.layOut(dir, clusterID, id, properties)
}

// Broker returns the program and arguments that run the broker of a folder. flags are for its JVM.
func (r Release) Broker(dir string, flags ...string) []string {
	return r.source.broker(context.Background(), dir, dir, "", flags).Args
}

// Java returns the program and arguments that run a class of this release, such as a command-line
// tool. It logs only warnings and errors.
func (r Release) Java(class string) []string {
	// The JVM's own messages, as about an archive of classes that does not fit, would go among the program's output.
	flags := append(r.source.archiveFlags(), logLevel("warn"), "-Xlog:disable", "-Xlog:all=warning:stderr")
	return r.source.command(context.Background(), "", "", flags, class).Args
}
