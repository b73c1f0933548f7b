// Command helpdesk runs the whole example on this machine, and keeps nothing after its end:
//
//	app ◀─▶ node ◀─▶ Kafka ◀─▶ backend
//	                   └◀────▶ notifier ─▶ push service
//
// What an app of your own needs is in app, backend, notifier and tidewire.env. This program only stands in for
// your infrastructure. It looks for the other programs and the app's files beside itself, where build.sh puts them.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	webpush "github.com/SherClockHolmes/webpush-go"

	"github.com/tidewire/tidewire/examples/helpdesk/backend"
)

const welcome = `
The helpdesk is up. Open these side by side:

  Anna     http://%[1]s/?as=anna
  Ben      http://%[1]s/?as=ben
  admin    http://%[1]s/?as=admin

The node's console is at http://%[2]s/, and Kafka at %[3]s. Ctrl-C ends everything.

`

func main() {
	port := flag.Int("port", 3000, "`port` of the app; all other parts take free ones")
	services := flag.String("push-services", "", "the `origins` to which notifications may go, in place of those of the known browsers")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// What fails because the user has stopped it is no failure.
	if err := run(ctx, *port, *services); err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, "helpdesk:", err)
		os.Exit(1)
	}
	fmt.Println("Everything has stopped.")
}

// run returns when ctx ends or a part fails. The parts stop in the reverse order of their start.
func run(ctx context.Context, port int, pushServices string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	bin := filepath.Dir(program)
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return fmt.Errorf("%w; choose another port: make helpdesk PORT=3001", err)
	}
	defer listener.Close()

	kafka, err := startKafka(ctx)
	if err != nil {
		return fmt.Errorf("start Kafka: %w", err)
	}
	defer kafka.Close()
	broker := kafka.ListenAddrs()[0]

	ctx, fail := context.WithCancelCause(ctx)
	var parts sync.WaitGroup
	defer parts.Wait()
	defer fail(nil)
	parts.Go(func() { fail(backend.Serve(ctx, broker)) })

	// Keep your own pair of keys for good: browsers tie their subscriptions to it.
	privateKey, publicKey, err := webpush.GenerateVAPIDKeys()
	if err != nil {
		return err
	}
	keys := []string{"VAPID_PRIVATE_KEY=" + privateKey, "VAPID_PUBLIC_KEY=" + publicKey}
	args := []string{"-brokers", broker}
	if pushServices != "" {
		args = append(args, "-push-services", pushServices)
	}
	parts.Go(func() { fail(superviseNotifier(ctx, filepath.Join(bin, "helpdesk-notifier"), args, keys)) })

	secret := rand.Text() + rand.Text()
	node, err := newNode(filepath.Join(bin, "tidewire"), broker, secret)
	if err != nil {
		return err
	}
	parts.Go(func() { fail(node.run(ctx)) })
	if err := node.waitReady(ctx); err != nil {
		return err
	}

	// One origin serves the app, its tokens and the node, as a proxy in production would.
	routes := http.NewServeMux()
	files := http.FileServer(http.Dir(filepath.Join(bin, "helpdesk-app")))
	routes.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		// Without this header, a browser's HTTP cache may show these files in place of the next app at this address.
		w.Header().Set("Cache-Control", "no-cache")
		files.ServeHTTP(w, r)
	})
	routes.Handle("/token", backend.Tokens([]byte(secret)))
	routes.HandleFunc("/push-key", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, publicKey) })
	routes.Handle("/live/", http.StripPrefix("/live", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.addr})))
	server := &http.Server{Handler: routes, ReadHeaderTimeout: 10 * time.Second}
	defer server.Close()
	parts.Go(func() { fail(server.Serve(listener)) })

	fmt.Printf(welcome, listener.Addr(), node.adminAddr, broker)
	<-ctx.Done()
	return context.Cause(ctx)
}
