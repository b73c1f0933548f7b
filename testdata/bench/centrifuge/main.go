// Command benchcentrifuge is a small server that uses the centrifuge library. The bench compares
// Tidewire with it, with the same channels, clients and messages. The messages are published in
// this process.
//
// When it listens, it prints its address on a line. Each line "send N" on its standard input
// publishes the next N messages, to one channel after another: k00000, k00001 and so on. It stops
// at the end of its input.
//
// The library has its default settings for sending: each client has a queue and a goroutine, which
// writes up to 16 publications in a frame. It keeps no history and no positions, because that costs
// least.
//
// With -kafka its messages are the records of a topic instead, and it keeps their history, so that
// clients can resume. With -redis several such servers work together.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/centrifugal/centrifuge"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:0", "`address` for clients")
	size := flag.Int("size", 512, "`bytes` of a message")
	keys := flag.Int("keys", 1, "`number` of channels")
	var from source
	flag.StringVar(&from.brokers, "kafka", "", "`addresses` of Kafka's brokers")
	flag.StringVar(&from.topic, "topic", "", "`topic` to consume")
	flag.StringVar(&from.redis, "redis", "", "`address` of Redis")
	flag.BoolVar(&from.table, "table", false, "the topic has Debezium's events for a table of orders")
	flag.IntVar(&from.batch, "batch", 0, "most `messages` in a frame; 0 is the library's default of 16, and -1 is no limit")
	var access access
	flag.StringVar(&access.secret, "secret", "", "`secret` of the HS256 tokens that clients must have")
	flag.StringVar(&access.cert, "cert", "", "`file` with a certificate for TLS")
	flag.StringVar(&access.key, "key", "", "`file` with its key")
	compress := flag.Bool("compress", false, "compress messages for clients that offer it")
	version := flag.Bool("version", false, "print the library's version")
	flag.Parse()
	if *version {
		fmt.Println(libraryVersion())
		return
	}
	if err := run(*listen, *size, *keys, *compress, from, access, os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "benchcentrifuge:", err)
		os.Exit(1)
	}
}

// source has no brokers if the server makes its own messages.
type source struct {
	brokers, topic, redis string
	table                 bool
	batch                 int
}

func run(listen string, size, keys int, compress bool, from source, access access, in io.Reader, out io.Writer) (err error) {
	node, err := centrifuge.New(centrifuge.Config{LogLevel: centrifuge.LogLevelError, LogHandler: func(e centrifuge.LogEntry) {
		fmt.Fprintln(os.Stderr, e.Message, e.Fields)
	}})
	if err != nil {
		return err
	}
	if from.redis != "" {
		if err := useRedis(node, from.redis); err != nil {
			return err
		}
	}
	node.OnConnecting(func(context.Context, centrifuge.ConnectEvent) (centrifuge.ConnectReply, error) {
		return centrifuge.ConnectReply{Credentials: &centrifuge.Credentials{}, MaxMessagesInFrame: from.batch}, nil
	})
	node.OnConnect(func(c *centrifuge.Client) {
		c.OnPublish(func(_ centrifuge.PublishEvent, done centrifuge.PublishCallback) {
			done(centrifuge.PublishReply{}, nil)
		})
		c.OnSubscribe(func(_ centrifuge.SubscribeEvent, done centrifuge.SubscribeCallback) {
			done(centrifuge.SubscribeReply{Options: centrifuge.SubscribeOptions{EnableRecovery: from.brokers != ""}}, nil)
		})
	})
	if err := node.Run(); err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		err = errors.Join(err, node.Shutdown(ctx))
	}()
	ln, err := access.listen(listen)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/connection/websocket", centrifuge.NewWebsocketHandler(node, centrifuge.WebsocketConfig{
		// A node has the same limit. The default would refuse the upload of the scenario mobile.
		MessageSizeLimit: 1 << 20,
		// The cheapest settings that the library offers.
		ReadBufferSize: 512, UseWriteBufferPool: true,
		ProcessCommandsOffReadLoop: true,
		Compression:                compress, CompressionLevel: 1, // the fastest
	}))
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) {
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		fmt.Fprintln(w, "go_memstats_mallocs_total", stats.Mallocs)
	})
	srv := &http.Server{Handler: access.guard(mux), ReadHeaderTimeout: 10 * time.Second}
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = srv.Serve(ln) // ends with Close
	}()
	defer func() {
		_ = srv.Close()
		<-served
	}()
	if _, err := fmt.Fprintln(out, ln.Addr()); err != nil {
		return err
	}
	if from.table {
		return consume(node, from.brokers, from.topic, byCustomer, in)
	}
	if from.brokers != "" {
		return consume(node, from.brokers, from.topic, byKey, in)
	}
	return obey(node, size, keys, in)
}

func obey(node *centrifuge.Node, size, keys int, in io.Reader) error {
	channels := make([]string, keys)
	for i := range channels {
		channels[i] = fmt.Sprintf("k%05d", i)
	}
	const overhead = len(`{"t":0000000000000000000,"n":"0000000000","p":""}`)
	if size < overhead {
		return fmt.Errorf("a message has at least %d bytes", overhead)
	}
	filler := strings.Repeat("x", size-overhead)
	sent := 0
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		count, ok := strings.CutPrefix(lines.Text(), "send ")
		n, err := strconv.Atoi(count)
		if !ok || err != nil {
			return fmt.Errorf("line %q: want send N", lines.Text())
		}
		for range n {
			data := fmt.Appendf(make([]byte, 0, size), `{"t":%019d,"n":"%010d","p":"%s"}`, time.Now().UnixNano(), sent/keys, filler)
			if _, err := node.Publish(channels[sent%keys], data); err != nil {
				return err
			}
			sent++
		}
	}
	return lines.Err()
}
