// Command notifier sends a Web Push notification for a comment that the ticket's agent has not seen.
//
// It does not ask who is online, because a phone that has lost its network still counts as online for
// a while. Apps confirm what they have shown, and the notifier pushes the rest.
//
// All that it knows is in Kafka, so it may be killed at any time. Run one instance: two would both send.
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	brokers := flag.String("brokers", "", "Kafka's `addresses`, separated by commas")
	services := flag.String("push-services", knownServices, "the `origins` to which notifications may go, separated by commas")
	contact := flag.String("contact", "helpdesk@example.com", "the `email` address at which a push service can reach you")
	flag.Parse()
	log.SetPrefix("notifier: ")
	log.SetFlags(0)

	sender := newWebPush(strings.Split(*services, ","), *contact, os.Getenv("VAPID_PUBLIC_KEY"), os.Getenv("VAPID_PRIVATE_KEY"))
	if *brokers == "" || sender.options.VAPIDPublicKey == "" || sender.options.VAPIDPrivateKey == "" {
		log.Fatal("give -brokers, and set VAPID_PUBLIC_KEY and VAPID_PRIVATE_KEY")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	log.Printf("running as process %d", os.Getpid())
	if err := run(ctx, sender.send, kgo.SeedBrokers(strings.Split(*brokers, ",")...)); ctx.Err() == nil {
		log.Fatal(err)
	}
}
