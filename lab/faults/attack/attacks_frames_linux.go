package attack

import (
	"bytes"
	"compress/flate"
	"fmt"
	"math/rand/v2"

	"github.com/tidewire/tidewire/lab/rig"
)

func pings(a *attacker) {
	frame := rig.AppendClientFrame(nil, rig.Fin|rig.OpPing, bytes.Repeat([]byte("p"), 125))
	a.sessions(5, opening{}, func(_ int, s *session) {
		a.pace(2500, func(n int) bool {
			a.count("pings", int64(n))
			return s.write(bytes.Repeat(frame, n))
		})
	})
}

func badFrames(a *attacker) {
	texts := []string{
		`{`, `[]`, `{"op":"no such","id":1}`, `{"op":"sub","id":1,"subject":"no slash"}`, `{"op":"sub","id":-1,"subject":"/` + a.Topic + `/k0"}`,
		`{"op":"sub","id":1,"subject":"/` + a.Topic + `/a*b/*/*"}`, `{"op":"pub","id":1,"subject":"/` + a.Topic + `/*","data":1}`, "null", "\x00\x01\x02",
		`{"op":"sub","id":1,"subject":"/` + a.Topic + `/k0","resume":[[0,1]]}`, `{"op":` + string(bytes.Repeat([]byte("["), 10000)),
	}
	a.sessions(20, opening{}, func(i int, s *session) {
		k := i
		a.pace(200, func(n int) bool {
			var b []byte
			for range n {
				text := []byte(texts[k%len(texts)])
				if k%5000 == 4999 {
					// Invalid UTF-8: the node closes the session with 1007.
					text = []byte("\xff\xfe")
				}
				b = rig.AppendClientFrame(b, rig.Fin|rig.OpText, text)
				k++
			}
			a.count("bad frames", int64(n))
			return s.write(b)
		})
	})
}

// fragments sends the first fragment of a message and then endless others, some of them empty.
func fragments(a *attacker) {
	a.sessions(20, opening{}, func(i int, s *session) {
		part := make([]byte, 0)
		if i%2 == 0 {
			part = bytes.Repeat([]byte("x"), 4000)
		}
		frame := rig.AppendClientFrame(nil, rig.OpContinuation, part)
		if !s.write(rig.AppendClientFrame(nil, rig.OpText, []byte(`{"op":"`))) {
			return
		}
		a.pace(200, func(n int) bool {
			a.count("fragments", int64(n))
			return s.write(bytes.Repeat(frame, n))
		})
	})
}

// bombs sends small compressed messages that are very large after decompression (RFC 7692).
func bombs(a *attacker) {
	var packed bytes.Buffer
	w, err := flate.NewWriter(&packed, flate.BestCompression)
	if err != nil {
		panic(err) // the level is valid
	}
	_, _ = w.Write(bytes.Repeat([]byte(" "), 1<<20)) // writing to memory cannot fail
	_ = w.Flush()
	// The flushed data ends at a byte boundary and refers to nothing before it, so it can be
	// repeated. That is faster than compressing 64 MB.
	all := bytes.Repeat(packed.Bytes(), 64)
	bomb := rig.AppendClientFrame(nil, rig.Fin|rsv1|rig.OpText, bytes.TrimSuffix(all, []byte{0, 0, 0xff, 0xff}))
	headers := "Sec-WebSocket-Extensions: permessage-deflate; client_no_context_takeover; server_no_context_takeover\r\n"
	a.sessionsAt(10, 2, opening{headers: headers}, func(_ int, s *session) {
		if s.write(bomb) {
			a.count("bombs", 1)
		}
	})
}

func wrongMask(a *attacker) {
	text := []byte(`{"op":"ping","id":1}`)
	frame := rig.AppendServerFrame(nil, rig.OpText, text)
	a.sessionsAt(20, 5, opening{}, func(_ int, s *session) {
		s.write(frame)
	})
}

func reservedBits(a *attacker) {
	text := []byte(`{"op":"ping","id":1}`)
	var frames [][]byte
	for _, first := range []byte{rig.Fin | rsv1 | rig.OpText, rig.Fin | rsv2 | rig.OpText, rig.Fin | rsv3 | rig.OpText, rig.Fin | 3, rig.Fin | 7, rig.Fin | 11, rig.Fin | 15, rig.OpPing, rig.Fin | rig.OpContinuation} {
		frames = append(frames, rig.AppendClientFrame(nil, first, text))
	}
	frames = append(frames, rig.AppendClientFrame(nil, rig.Fin|rig.OpPing, bytes.Repeat([]byte("p"), 126)), rig.AppendClientFrame(nil, rig.Fin|rig.OpClose, []byte{3}))
	a.sessionsAt(20, 5, opening{}, func(_ int, s *session) {
		s.write(frames[rand.IntN(len(frames))])
	})
}

func randomKey() string { return fmt.Sprintf("%016x", rand.Uint64()) }
