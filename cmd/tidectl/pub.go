package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/usertext"
)

const pubSynopsis = `pub [flags] SUBJECT [VALUE | -]

Publishes VALUE to the subject, or with - each line of standard input, and prints one acknowledgement
a line. A value that is valid JSON is published as JSON, other text as text. --json, --text and --b64
set the format, --null publishes a tombstone. tidectl retries a message with the same id until the
cluster has acknowledged or refused it, so it is written once.

In an input of JSON objects or arrays, each is one value, also if it is indented over several lines.
A line among them that is not JSON is published as text, with a warning; --json stops there instead.

  tidectl pub /chat/general '{"from":"me","text":"hello"}'
  tidectl pub /prices/EURUSD --null
  tidectl pub /orders/17 - < order.json
  seq 1000 | tidectl pub /numbers/n -`

// maxLine limits one line of standard input, in bytes.
const maxLine = 64 << 20

func runPub(ctx context.Context, args []string, e env) error {
	f := flags("pub", pubSynopsis, e)
	var c clientFlags
	c.register(f, e)
	var m messageFlags
	m.register(f)
	asNull := f.Bool("null", false, "publish Kafka's null, a tombstone")
	ack := f.String("ack", "kafka", "`level` to wait for: kafka, or replicated")
	timeout := f.Duration("timeout", 30*time.Second, "how long to try each message")
	rest, err := parse(f, args)
	if err != nil {
		return err
	}
	switch {
	case len(rest) == 0:
		return fmt.Errorf("%w: a subject is missing, such as /chat/general", errUsage)
	case m.forms() > 1 || *asNull && m.forms() > 0:
		return fmt.Errorf("%w: --text, --json, --b64 and --null exclude each other", errUsage)
	case *asNull && len(rest) > 1:
		return fmt.Errorf("%w: --null takes no value", errUsage)
	case !*asNull && len(rest) < 2:
		return fmt.Errorf("%w: give a value, - to read lines from standard input, or --null", errUsage)
	case len(rest) > 2:
		return fmt.Errorf("%w: too many arguments: quote a value that has spaces", errUsage)
	case *timeout <= 0:
		return fmt.Errorf("%w: -timeout must be above zero, such as 30s", errUsage)
	case *ack != string(tidewire.AckKafka) && *ack != string(tidewire.AckReplicated):
		return fmt.Errorf("%w: -ack must be kafka or replicated, not %q", errUsage, *ack)
	}
	lines := !*asNull && rest[1] == "-"
	if lines && m.mid != "" {
		return fmt.Errorf("%w: -mid is for one message: lines with the same id would count as one", errUsage)
	}
	value := func(s string) (tidewire.Value, error) {
		if *asNull {
			return tidewire.Null(), nil
		}
		return m.value(s)
	}
	var first tidewire.Value
	if !lines {
		text := ""
		if len(rest) == 2 {
			text = rest[1]
			m.warnOfValue(e.err, text)
		}
		if first, err = value(text); err != nil {
			return fmt.Errorf("%w: %w", errUsage, err)
		}
	}
	client, err := c.client(e)
	if err != nil {
		return err
	}
	defer client.Close()
	enc := json.NewEncoder(e.out)
	publish := func(v tidewire.Value) error {
		ctx, cancel := context.WithTimeout(ctx, *timeout)
		defer cancel()
		acked, err := client.Publish(ctx, rest[0], tidewire.Message{Value: v, Headers: m.headers, Mid: m.mid, Ack: tidewire.Ack(*ack)})
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("no acknowledgement within %s (message id %s): %w", *timeout, acked.Mid, err)
		} else if err != nil {
			return c.explain(err)
		}
		return enc.Encode(acked)
	}
	if !lines {
		return publish(first)
	}
	values := joiner{plain: m.asText || m.asB64}
	checker := lineChecker{out: e.err}
	defer checker.end()
	publishLine := func(line string) error {
		text, complete, err := values.add(line)
		if !complete {
			return err
		}
		v, err := value(text)
		if err != nil {
			return err
		}
		if m.forms() == 0 {
			checker.check(values.lines, text)
		}
		return publish(v)
	}
	if err := eachLine(ctx, e.in, publishLine); err != nil {
		return err
	}
	if values.lines == 0 {
		warn(e.err, "standard input is empty, so nothing was published. In a container, pass it on with -i")
	}
	return values.end()
}

// eachLine calls f with each line of r, in order, until r or ctx ends or f returns an error.
//
// Reading cannot be interrupted. So it has its own goroutine, which may still wait for a line when
// eachLine returns after Ctrl-C. It ends with the process.
func eachLine(ctx context.Context, r io.Reader, f func(line string) error) error {
	lines := make(chan string)
	failed := make(chan error, 1)
	go func() {
		defer close(lines)
		scanner := bufio.NewScanner(usertext.Reader(r))
		scanner.Buffer(nil, maxLine)
		for scanner.Scan() {
			select {
			case lines <- scanner.Text():
			case <-ctx.Done():
				return
			}
		}
		failed <- scanner.Err()
	}()
	for n := 1; ; n++ {
		select {
		case line, ok := <-lines:
			if !ok {
				select {
				case err := <-failed:
					if err != nil {
						return fmt.Errorf("standard input, line %d: %w", n, err)
					}
				default:
				}
				return ctx.Err()
			}
			if err := f(line); err != nil {
				return fmt.Errorf("line %d: %w", n, err)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
