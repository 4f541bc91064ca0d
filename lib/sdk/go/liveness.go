// SPDX-License-Identifier: Apache-2.0

// This file tells a slow network from a node that is frozen or cut off.
//
// A PING or its PONG can wait for a long time behind a large message. Any input therefore counts as an answer, and a node
// sends PINGs of its own while a message arrives slowly. nats.go stops reading at a PING or PONG while it writes, so a large
// message is written outside of nats.go.

package ringpost

import (
	"errors"
	"os"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// directBytesMax is the largest payload that nats.go writes to the network itself.
const directBytesMax = 256 << 10

// A spool takes the output of nats.go until a large message has been written.
type spool struct {
	mu     sync.Mutex
	buffer *[]byte // nil while the output goes to the network
}

var spoolBuffers = sync.Pool{New: func() any { return new([]byte) }}

// watchSilence ends the connection after more than pingsMax intervals without input. A stall of the process counts as one
// interval. So does a blocked write that keeps nats.go from reading. IsConnected waits for that write, which has its own
// timeout.
func (c *connection) watchSilence(interval time.Duration, pingsMax, quiet int) {
	time.AfterFunc(interval, func() {
		switch {
		case !c.socket.isReading.Load() && !c.IsConnected():
		case c.socket.hasInput.Swap(false):
			c.watchSilence(interval, pingsMax, 0)
		case quiet < pingsMax:
			c.watchSilence(interval, pingsMax, quiet+1)
		default:
			c.socket.Close()
		}
	})
}

// publish sends a message, and blocks while the socket is full. Only one goroutine may call publish.
func (c *connection) publish(msg *nats.Msg) error {
	if len(msg.Data) > directBytesMax && c.socket != nil {
		c.socket.spool.open()
		defer c.socket.drainSpool()
	}
	return c.PublishMsg(msg)
}

func (s *spool) open() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffer = spoolBuffers.Get().(*[]byte)
}

// from returns the bytes from an offset on. If there are none, the spool closes.
func (s *spool) from(offset int) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	if offset < len(*s.buffer) {
		return (*s.buffer)[offset:]
	}
	*s.buffer = (*s.buffer)[:0]
	spoolBuffers.Put(s.buffer)
	s.buffer = nil
	return nil
}

func (s *socket) drainSpool() {
	written := 0
	for data := s.spool.from(0); data != nil; data = s.spool.from(written) {
		if _, err := s.Conn.Write(data); err != nil {
			s.Close()
		}
		written += len(data)
	}
}

// Write closes the socket after a timeout. nats.go would otherwise let each further write to a frozen node wait for its
// own timeout, and would send no ping meanwhile.
func (s *socket) Write(data []byte) (int, error) {
	s.spool.mu.Lock()
	defer s.spool.mu.Unlock()
	if buffer := s.spool.buffer; buffer != nil {
		*buffer = append(*buffer, data...)
		return len(data), nil
	}
	n, err := s.Conn.Write(data)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.Close()
	}
	return n, err
}
