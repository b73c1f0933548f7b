package tidewire_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
)

// A list starts with the newest record of each key, and then follows the changes.
//
// The examples connect to a cluster of package tidewiretest, so that they need no Kafka. In your program, Config.Nodes has
// the addresses of your nodes, and the records come from Kafka.
func Example_list() {
	cluster := &tidewiretest.Cluster{}
	if err := cluster.Start(1); err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	cluster.Append("/orders/1", 0, "open")
	cluster.Append("/orders/2", 0, "open")
	cluster.Append("/orders/1", 0, "paid")

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := tidewire.New(tidewire.Config{Nodes: cluster.Addrs()})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	sub, err := client.Subscribe(ctx, "/orders/*", tidewire.SubOptions{State: true})
	if err != nil {
		log.Fatal(err)
	}

	orders := map[string]string{}
	for item, err := range sub.All(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		switch item := item.(type) {
		case *tidewire.Record:
			if item.Null {
				delete(orders, item.Subject)
				fmt.Println("after a deletion:", orders)
				return // A real program would go on.
			}
			orders[item.Subject] = string(item.Value())
		case *tidewire.Live:
			fmt.Println("complete:", orders)
			// A tombstone deletes its key.
			if _, err := client.Publish(ctx, "/orders/2", tidewire.Message{Value: tidewire.Null()}); err != nil {
				log.Fatal(err)
			}
		}
	}
	// Output:
	// complete: map[/orders/1:"paid" /orders/2:"open"]
	// after a deletion: map[/orders/1:"paid"]
}

// A program that saves its vector can later continue where it has stopped, on any node. While it runs, the client resumes
// by itself. SubOptions.Store does the saving and loading for you.
func ExampleClient_Subscribe_resume() {
	cluster := &tidewiretest.Cluster{}
	if err := cluster.Start(2); err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	// readUntilLive prints the records up to the present, and returns the vector after them.
	readUntilLive := func(opts tidewire.SubOptions) tidewire.Vector {
		client, err := tidewire.New(tidewire.Config{Nodes: cluster.Addrs()})
		if err != nil {
			log.Fatal(err)
		}
		defer client.Close()
		sub, err := client.Subscribe(ctx, "/prices/*", opts)
		if err != nil {
			log.Fatal(err)
		}
		for {
			item, err := sub.Next(ctx)
			if err != nil {
				log.Fatal(err)
			}
			switch item := item.(type) {
			case *tidewire.Record:
				fmt.Printf("%s %s\n", item.Subject, item.Value())
			case *tidewire.Gap:
				fmt.Println("records are lost:", item.Reason)
			case *tidewire.Live:
				return sub.Vector()
			}
		}
	}

	cluster.Append("/prices/EURUSD", 0, 1.07)
	saved, err := json.Marshal(readUntilLive(tidewire.SubOptions{History: 10}))
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println("the program is down")
	cluster.Append("/prices/EURUSD", 0, 1.08)
	cluster.Append("/prices/GBPUSD", 0, 1.26)

	vector, err := tidewire.ParseVector(string(saved))
	if err != nil {
		log.Fatal(err)
	}
	readUntilLive(tidewire.SubOptions{Resume: vector})
	// Output:
	// /prices/EURUSD 1.07
	// the program is down
	// /prices/EURUSD 1.08
	// /prices/GBPUSD 1.26
}

// The client retries a publish with the same message id, so it is written once. With an id of your own, that also holds
// if your program sends it again, for example after a crash.
func ExampleClient_Publish() {
	cluster := &tidewiretest.Cluster{}
	if err := cluster.Start(1); err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := tidewire.New(tidewire.Config{Nodes: cluster.Addrs()})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	message := tidewire.Message{Value: tidewire.JSON(map[string]int{"total": 120}), Mid: "create-order-42"}
	for range 2 {
		acked, err := client.Publish(ctx, tidewire.Subject("orders", "42"), message)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("offset %d, duplicate: %t\n", acked.Offset, acked.Duplicate)
	}
	// Output:
	// offset 0, duplicate: false
	// offset 0, duplicate: true
}

// The client calls TokenSource before each connection, and before a token expires. What the token does not permit fails
// with CodeForbidden.
func ExampleConfig_tokens() {
	// A real node takes the permissions from the token's claims. This one refuses Ben's orders.
	cluster := &tidewiretest.Cluster{Auth: "required", OnOp: func(op *tidewiretest.Op) any {
		if op.Subject == "/orders/ben/*" {
			return map[string]any{"op": "error", "id": op.ID, "code": "forbidden", "message": "not permitted"}
		}
		return nil
	}}
	if err := cluster.Start(1); err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := tidewire.New(tidewire.Config{
		Nodes: cluster.Addrs(),
		TokenSource: func(context.Context) (string, error) {
			return "annas-token", nil // Ask your backend for a JWT here.
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for _, subject := range []string{"/orders/anna/*", "/orders/ben/*"} {
		_, err := client.Subscribe(ctx, subject, tidewire.SubOptions{State: true})
		var refused *tidewire.Error
		switch {
		case errors.As(err, &refused) && refused.Code == tidewire.CodeForbidden:
			fmt.Println("may not read", subject)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Println("subscribed to", subject)
		}
	}
	fmt.Println("the node's first op had", cluster.Ops()[0].Token)
	// Output:
	// subscribed to /orders/anna/*
	// may not read /orders/ben/*
	// the node's first op had annas-token
}
