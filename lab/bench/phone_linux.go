package bench

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/lab/bench/shaper"
	"github.com/tidewire/tidewire/lab/rig"
)

const (
	// Lower ids are those of subscriptions.
	firstPublishID = 100
	// The pongs of a whole upload fit into a phone's queue.
	phoneQueue = 4096
)

var (
	errRefused = errors.New("the server refused the client")
	errLoaded  = errors.New("the list is loaded")
)

// A phone is a client of the scenario mobile. Like a browser, it reads while it writes, and its
// pongs wait behind its messages.
type phone struct {
	linkCase
	server string
	path   *shaper.Path
	out    chan []byte
	// publishAt is the time of the next small publish.
	publishAt time.Time

	mu          sync.Mutex
	subscribed  time.Time
	written     [priceKeys]int64  // when each row was produced, in unix nanoseconds
	next        [priceKeys]uint64 // the number of each key's next record; zero: unknown
	records     int
	skipped     uint64
	disconnects int
	publishes   int
	unanswered  map[int]time.Time
	answers     histogram
	firstAnswer time.Duration // only if the activity separates it from the other answers
}

// stayConnected reconnects until ctx ends or the server refuses something.
func (p *phone) stayConnected(ctx context.Context) error {
	for {
		err := p.connect(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, errRefused) || errors.Is(err, errValue) || errors.Is(err, rig.ErrFrame) {
			return err
		}
		p.mu.Lock()
		p.disconnects++
		p.mu.Unlock()
		_ = mono.Sleep(ctx, time.Second) // The next attempt notices that ctx has ended.
	}
}

// connect reads one connection, and returns why it has ended.
func (p *phone) connect(ctx context.Context) error {
	conn, err := p.path.Dial(ctx)
	if err != nil {
		return err
	}
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tasks.Go(func() {
		<-ctx.Done()
		_ = conn.Close()
	})
	_, err = io.WriteString(conn, p.request())
	if err != nil {
		return err
	}
	in := bufio.NewReader(conn)
	response, err := http.ReadResponse(in, nil)
	switch {
	case err != nil:
		return err
	case response.StatusCode == http.StatusOK:
		return p.readEvents(response.Body)
	case response.StatusCode != http.StatusSwitchingProtocols:
		return fmt.Errorf("%w: %s", errRefused, response.Status)
	}
	p.subscribed = time.Now()
	tasks.Go(func() { p.write(ctx, conn) })
	if p.pause > 0 {
		batches := &batchReader{ctx: ctx, pause: p.pause, packets: make(chan []byte, batchPackets)}
		tasks.Go(func() { batches.fill(in) })
		return p.readFrames(batches)
	}
	return p.readFrames(in)
}

func (p *phone) request() string {
	target, headers := "/ws", "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
	if p.server == ServerCentrifugo {
		target = centrifugoPath
	}
	if p.activity == watchStream {
		target, headers = "/sse?state=true&subject=/"+pricesTopic+"/*", ""
	}
	return "GET " + target + " HTTP/1.1\r\nHost: " + shaper.Host + "\r\n" + headers + "\r\n"
}

func (p *phone) subscription() []byte {
	if p.server == ServerCentrifugo {
		commands := []byte(`{"id":1,"connect":{}}`)
		for key := range priceKeys {
			commands = fmt.Appendf(commands, "\n"+`{"id":%d,"subscribe":{"channel":%q,"recover":true}}`, 2+key, keyName(key))
		}
		return commands
	}
	topic := pricesTopic
	if p.activity == loadList {
		topic = largeTopic
	}
	return fmt.Appendf(nil, `{"op":"sub","id":1,"subject":"/%s/*","state":%t}`, topic, !p.plain)
}

// write subscribes, and then sends the queue. The reader reports a broken connection.
func (p *phone) write(ctx context.Context, conn net.Conn) {
	_, err := conn.Write(rig.AppendClientFrame(nil, rig.Fin|rig.OpText, p.subscription()))
	for err == nil {
		select {
		case frame := <-p.out:
			_, err = conn.Write(frame)
		case <-ctx.Done():
			return
		}
	}
}

// send drops the frame if the queue is full, which then shows as a missing answer.
func (p *phone) send(op byte, payload []byte) {
	select {
	case p.out <- rig.AppendClientFrame(nil, rig.Fin|op, payload):
	default:
	}
}

// asks reports whether the first publish has a figure of its own.
func (p *phone) asks() bool { return p.activity == watchAndAsk || p.activity == watchAndAskLate }

// mayPublish reports whether the phone sends the small publish that is due. One that asks waits for
// its first answer, because publishes until then would measure the same backlog again.
func (p *phone) mayPublish() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.activity == watchAndPublish || p.asks() && (p.publishes == 0 || p.firstAnswer > 0)
}

// onAnswer notes for how long a publish has waited.
func (p *phone) onAnswer(id int) {
	waited := time.Since(p.unanswered[id])
	delete(p.unanswered, id)
	if id == firstPublishID && p.asks() {
		p.firstAnswer = waited
		return
	}
	p.answers.add(int64(waited))
}

func (p *phone) publish(size int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := firstPublishID + p.publishes
	p.publishes++
	p.unanswered[id] = time.Now()
	format := `{"op":"pub","id":%d,"subject":"/%s/order","data":"%s"}`
	if p.server == ServerCentrifugo {
		format = `{"id":%d,"publish":{"channel":"%s","data":"%s"}}`
	}
	p.send(rig.OpText, fmt.Appendf(nil, format, id, ordersTopic, strings.Repeat("x", size)))
}

func (p *phone) readEvents(body io.Reader) error {
	in := bufio.NewReader(body)
	for {
		line, err := in.ReadBytes('\n')
		data, isData := bytes.CutPrefix(line, []byte("data:"))
		if err == nil && isData {
			err = p.onMessage(data)
		}
		if err != nil {
			return err
		}
	}
}

func (p *phone) readFrames(in io.Reader) error {
	var frames rig.Frames
	buffer := make([]byte, 64<<10)
	for {
		n, err := in.Read(buffer)
		err = errors.Join(err, frames.Feed(buffer[:n], p.onFrame))
		if err != nil {
			return err
		}
	}
}

func (p *phone) onFrame(op byte, payload []byte) (err error) {
	switch op {
	case rig.OpClose:
		return io.EOF
	case rig.OpPing:
		p.send(rig.OpPong, payload)
	case rig.OpText:
		for line := range bytes.Lines(payload) {
			err = errors.Join(err, p.onMessage(bytes.TrimSpace(line)))
		}
	}
	return err
}

func (p *phone) onMessage(text []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	written, number, _, isRecord, err := nextStamp(text)
	if isRecord {
		key := number % priceKeys
		if p.next[key] != 0 && number > p.next[key] {
			p.skipped += (number - p.next[key]) / priceKeys
		}
		p.written[key], p.next[key] = written, number+priceKeys
		p.records++
	}
	if isRecord || err != nil {
		return err
	}
	var message struct {
		Op    string
		ID    int
		Error json.RawMessage
	}
	err = json.Unmarshal(text, &message)
	_, isAnswer := p.unanswered[message.ID]
	switch {
	case err != nil || message.Op == "error" || message.Op == "unsubbed" || message.Error != nil:
		return fmt.Errorf("%w: %.300s", errRefused, text)
	case message.Op == "live" && p.activity == loadList:
		return errLoaded
	case isAnswer:
		p.onAnswer(message.ID)
	case string(text) == "{}": // Centrifugo's ping and pong are empty objects.
		p.send(rig.OpText, text)
	}
	return nil
}

// oldest returns when the oldest row was produced, or the start of 1970 if a row is missing.
func (p *phone) oldest() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Unix(0, slices.Min(p.written[:]))
}
