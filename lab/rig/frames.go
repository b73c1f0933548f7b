package rig

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Opcodes (RFC 6455, section 5.2), and the bit of the last frame of a message.
const (
	OpContinuation = 0
	OpText         = 1
	OpClose        = 8
	OpPing         = 9
	OpPong         = 10
	Fin            = 0x80
	// Compressed is the bit of a compressed message (RFC 7692).
	Compressed = 0x40
)

// MaxFrame is the largest payload that [Frames] accepts.
const MaxFrame = 1 << 20

// ErrFrame means that a server may not send these bytes.
var ErrFrame = errors.New("not a WebSocket frame that a server may send here")

// Frames splits the bytes from a server into WebSocket frames. Each must be unmasked and a whole
// message. To save copies, it stores only a frame that continues in the next read.
type Frames struct {
	// Extensions are the bits of extensions that frames may have. These bits are then part of the
	// op that Feed reports.
	Extensions byte

	cut []byte
}

// Feed calls each for every frame that is complete with b. The payload is valid only during the
// call.
func (s *Frames) Feed(b []byte, each func(op byte, payload []byte) error) error {
	for len(s.cut) > 0 {
		need, header, whole, err := frameNeed(s.cut, s.Extensions)
		if err != nil {
			return err
		}
		if whole {
			err := each(s.cut[0]&(15|s.Extensions), s.cut[header:need])
			s.cut = s.cut[:0]
			if err != nil {
				return err
			}
			break
		}
		if len(b) == 0 {
			return nil
		}
		n := min(need-len(s.cut), len(b))
		s.cut = append(s.cut, b[:n]...)
		b = b[n:]
	}
	for len(b) > 0 {
		need, header, whole, err := frameNeed(b, s.Extensions)
		if err != nil {
			return err
		}
		if !whole {
			s.cut = append(s.cut, b...)
			return nil
		}
		if err := each(b[0]&(15|s.Extensions), b[header:need]); err != nil {
			return err
		}
		b = b[need:]
	}
	return nil
}

// FrameNeed returns the size of the frame at the start of b, including its header, and whether b
// has all of it. If the header is incomplete, need is how many bytes are needed to read more of it.
func FrameNeed(b []byte) (need, header int, whole bool, err error) { return frameNeed(b, 0) }

func frameNeed(b []byte, extensions byte) (need, header int, whole bool, err error) {
	if len(b) < 2 {
		return 2, 0, false, nil
	}
	if b[0]&0xf0&^extensions != Fin {
		return 0, 0, false, fmt.Errorf("%w: fragmented, or with an extension's bits: %#x", ErrFrame, b[0])
	}
	size := uint64(b[1])
	switch {
	case size > 127:
		return 0, 0, false, fmt.Errorf("%w: masked", ErrFrame)
	case size < 126:
		header = 2
	case size == 126:
		if header = 4; len(b) < header {
			return header, 0, false, nil
		}
		size = uint64(binary.BigEndian.Uint16(b[2:]))
	default:
		if header = 10; len(b) < header {
			return header, 0, false, nil
		}
		size = binary.BigEndian.Uint64(b[2:])
	}
	if size > MaxFrame {
		return 0, 0, false, fmt.Errorf("%w: %d bytes, %d at most", ErrFrame, size, MaxFrame)
	}
	need = header + int(size)
	return need, header, len(b) >= need, nil
}

// AppendClientFrame appends a masked frame. first is the first byte, with its opcode and bits. The
// key is constant: a secret one would protect proxies from web pages, and here there are neither.
func AppendClientFrame(dst []byte, first byte, payload []byte) []byte {
	key := [4]byte{0x37, 0xfa, 0x21, 0x3d}
	at := len(dst) + 1
	dst = wsframe.AppendHead(dst, first, len(payload))
	dst[at] |= 0x80
	dst = append(dst, key[:]...)
	for i, c := range payload {
		dst = append(dst, c^key[i&3])
	}
	return dst
}

// AppendServerFrame appends an unmasked frame with an opcode.
func AppendServerFrame(dst []byte, op byte, payload []byte) []byte {
	return append(wsframe.AppendHead(dst, Fin|op, len(payload)), payload...)
}
