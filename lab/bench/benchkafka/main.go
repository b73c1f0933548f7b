// Command benchkafka runs a real Kafka with one broker for the bench, until its standard input
// ends. When the broker is ready, it prints the broker's address and version on a line.
//
// It is a separate program because tidectl must not contain packages that only tests need.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

func main() {
	version := flag.String("version", "4", "release `line`")
	dir := flag.String("dir", "", "`directory` for its data and logs")
	heap := flag.String("heap", "3g", "of the JVM")
	config := map[string]string{
		"num.network.threads": "3", "num.io.threads": "8",
		"log.segment.delete.delay.ms": "1000", // else the topic of one measurement leaves the disk during another
	}
	flag.Func("set", "`name=value` for the broker; a value that starts with a comma extends a list", func(s string) error {
		name, value, _ := strings.Cut(s, "=")
		config[name] = value
		return nil
	})
	flag.Parse()
	if err := run(*version, *dir, *heap, config); err != nil {
		fmt.Fprintln(os.Stderr, "benchkafka:", err)
		os.Exit(1)
	}
}

func run(version, dir, heap string, config map[string]string) error {
	// Ctrl-C in the terminal also reaches this process, and would end it before it has stopped
	// Kafka. So it ignores the signal, and stops Kafka when its input ends.
	signal.Ignore(os.Interrupt)
	k, err := kafkatest.StartAlone(kafkatest.Options{Version: version, Config: config}, dir,
		// The collector stays that of the tests: on two cores G1 pauses as long, and twice as often. With a
		// small heap it would stop Kafka for 30 ms in each window, which is a third of the slowest 1%.
		"-Xmx"+heap, "-Xms"+heap, "-XX:NewRatio=1",
		"-XX:TieredStopAtLevel=4") // optimize fully: a bench runs for minutes
	if err != nil {
		return err
	}
	defer k.Close()
	if _, err := fmt.Println(strings.Join(k.Brokers(), ","), k.Release()); err != nil {
		return err
	}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGTERM)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		ended <- syscall.SIGTERM
	}()
	<-ended
	return nil
}
