// Command client subscribes to channels with the Centrifuge SDK for Go. It prints a line with a
// JSON object for everything that happens. ../run.sh describes its input and its environment
// variables.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/centrifugal/centrifuge-go"
)

// event is the JSON object on a line. Data can be printed as it is: unlike the other SDKs, this one
// returns it as bytes with both encodings, JSON and Protobuf.
type event struct {
	Event         string            `json:"event"`
	Channel       string            `json:"channel,omitempty"`
	Code          uint32            `json:"code,omitempty"`
	Reason        string            `json:"reason,omitempty"`
	WasRecovering bool              `json:"wasRecovering,omitempty"`
	Recovered     bool              `json:"recovered,omitempty"`
	Offset        uint64            `json:"offset,omitempty"`
	Data          json.RawMessage   `json:"data,omitempty"`
	Tags          map[string]string `json:"tags,omitempty"`
}

var mu sync.Mutex // one line at a time

func say(e event) {
	mu.Lock()
	defer mu.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(e); err != nil {
		log.Fatal(err)
	}
}

func sayError(channel string, err error) {
	e := event{Event: "error", Channel: channel, Reason: err.Error()}
	var answer *centrifuge.Error
	if errors.As(err, &answer) {
		e.Code = answer.Code
	}
	say(e)
}

func main() {
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		log.Fatal(err)
	}
}

func run(url string, channels []string) error {
	const patience = 30 * time.Second // the machine may be busy
	config := centrifuge.Config{HandshakeTimeout: patience, ReadTimeout: patience, WriteTimeout: patience}
	if file := os.Getenv("SDK_TOKEN"); file != "" {
		config.GetToken = func(centrifuge.ConnectionTokenEvent) (string, error) {
			token, err := os.ReadFile(file)
			return string(bytes.TrimSpace(token)), err
		}
	}
	create := centrifuge.NewJsonClient
	if os.Getenv("SDK_PROTOBUF") != "" {
		create = centrifuge.NewProtobufClient
	}
	client := create(url, config)
	defer client.Close()
	client.OnConnecting(func(e centrifuge.ConnectingEvent) { say(event{Event: "connecting", Code: e.Code, Reason: e.Reason}) })
	client.OnConnected(func(centrifuge.ConnectedEvent) { say(event{Event: "connected"}) })
	client.OnDisconnected(func(e centrifuge.DisconnectedEvent) {
		say(event{Event: "disconnected", Code: e.Code, Reason: e.Reason})
	})
	client.OnError(func(e centrifuge.ErrorEvent) { sayError("", e.Error) })
	for _, channel := range channels {
		if err := subscribe(client, channel); err != nil {
			return err
		}
	}
	// Connect returns the error of the first attempt, which may only take one second. OnError has
	// reported it, and the SDK tries again.
	_ = client.Connect()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		command, rest, _ := strings.Cut(lines.Text(), " ")
		first, rest, _ := strings.Cut(rest, " ")
		go func() {
			if err := obey(client, command, first, rest); err != nil {
				sayError("", err)
			}
		}()
	}
	return errors.Join(lines.Err(), client.Disconnect())
}

func subscribe(client *centrifuge.Client, channel string) error {
	config := centrifuge.SubscriptionConfig{}
	if data := os.Getenv("SDK_DATA"); data != "" {
		config.Data = []byte(data)
	}
	if text := os.Getenv("SDK_FILTER"); text != "" {
		filter, err := filterOf([]byte(text))
		if err != nil {
			return err
		}
		config.TagsFilter = filter
	}
	sub, err := client.NewSubscription(channel, config)
	if err != nil {
		return err
	}
	sub.OnSubscribing(func(e centrifuge.SubscribingEvent) {
		say(event{Event: "subscribing", Channel: channel, Code: e.Code, Reason: e.Reason})
	})
	sub.OnSubscribed(func(e centrifuge.SubscribedEvent) {
		say(event{Event: "subscribed", Channel: channel, WasRecovering: e.WasRecovering, Recovered: e.Recovered})
	})
	sub.OnPublication(func(e centrifuge.PublicationEvent) {
		say(event{Event: "publication", Channel: channel, Offset: e.Offset, Data: e.Data, Tags: e.Tags})
	})
	sub.OnUnsubscribed(func(e centrifuge.UnsubscribedEvent) {
		say(event{Event: "unsubscribed", Channel: channel, Code: e.Code, Reason: e.Reason})
	})
	sub.OnError(func(e centrifuge.SubscriptionErrorEvent) { sayError(channel, e.Error) })
	return sub.Subscribe()
}

// filterOf builds a tags filter from JSON: a tree of nodes with the same field names as in the
// protocol.
func filterOf(text []byte) (*centrifuge.FilterNode, error) {
	var n struct {
		Op, Key, Cmp, Val string
		Vals              []string
		Nodes             []json.RawMessage
	}
	if err := json.Unmarshal(text, &n); err != nil {
		return nil, err
	}
	var nodes []*centrifuge.FilterNode
	for _, below := range n.Nodes {
		node, err := filterOf(below)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
	}
	switch n.Op + n.Cmp {
	case "and":
		return centrifuge.FilterAnd(nodes...), nil
	case "or":
		return centrifuge.FilterOr(nodes...), nil
	case "not":
		return centrifuge.FilterNot(nodes[0]), nil
	case "eq":
		return centrifuge.FilterEq(n.Key, n.Val), nil
	case "in":
		return centrifuge.FilterIn(n.Key, n.Vals...), nil
	case "ex":
		return centrifuge.FilterExists(n.Key), nil
	case "gte":
		return centrifuge.FilterGte(n.Key, n.Val), nil
	}
	return nil, errors.New("this program knows no filter such as " + string(text))
}

func obey(client *centrifuge.Client, command, first, rest string) error {
	ctx := context.Background() // the SDK has its own timeout for requests without an answer
	switch command {
	case "connect":
		return client.Connect()
	case "disconnect":
		return client.Disconnect()
	case "rpc":
		answer, err := client.RPC(ctx, first, []byte(rest))
		if err == nil {
			say(event{Event: "rpc", Data: answer.Data})
		}
		return err
	case "publish":
		_, err := client.Publish(ctx, first, []byte(rest))
		if err == nil {
			say(event{Event: "publish", Channel: first})
		}
		return err
	case "filter":
		sub, _ := client.GetSubscription(first)
		filter, err := filterOf([]byte(rest))
		if err == nil {
			err = sub.SetTagsFilter(filter)
		}
		return errors.Join(err, sub.Unsubscribe(), sub.Subscribe())
	case "history":
		limit, err := strconv.ParseInt(rest, 10, 32)
		if err != nil {
			return err
		}
		history, err := client.History(ctx, first, centrifuge.WithHistoryLimit(int32(limit)))
		if err != nil {
			return err
		}
		values := []json.RawMessage{}
		for _, p := range history.Publications {
			values = append(values, p.Data)
		}
		data, err := json.Marshal(values)
		say(event{Event: "history", Channel: first, Data: data})
		return err
	}
	return errors.New("no such command: " + command)
}
