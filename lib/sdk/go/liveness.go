// SPDX-License-Identifier: Apache-2.0

// This file tells a slow network from a node that is frozen or cut off.
//
// A PING or its PONG can wait for a long time behind a large message. Any input therefore counts as an answer, and a node
// sends PINGs of its own while a message arrives slowly. nats.go stops reading at a PING or PONG while it writes, so a large
// message is written outside of nats.go.
//
// Silence proves nothing, because the node, the network or this process may only be busy, and the node takes a closed
// connection for a crash of the client. So the client keeps a silent connection until another one has logged in.

package ringpost

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"ringpost/internal/tick"
)

const (
	// directBytesMax is the largest payload that nats.go writes to the network itself.
	directBytesMax = 256 << 10
	// blockedWriteMax is how long such a write may keep nats.go from reading before the connection counts as silent.
	blockedWriteMax = 10 * time.Second
	// newWorkTime is how long a silent connection still gets new jobs and queries. They would pile up without a limit, and
	// their outcome is unknown if the node turns out to be dead.
	newWorkTime = 6 * time.Second
)

// A spool takes the output of nats.go until a large message has been written.
type spool struct {
	mu     sync.Mutex
	buffer *[]byte // nil while the output goes to the network
}

var spoolBuffers = sync.Pool{New: func() any { return new([]byte) }}

// awaitSilence waits for more than pingsMax intervals without input, and returns false if ctx ends first. A stall of the
// process counts as one interval. While a blocked write keeps nats.go from reading, the limit is blockedWriteMax instead.
func (c *connection) awaitSilence(ctx context.Context) bool {
	if c.socket == nil || c.pingInterval <= 0 {
		return false
	}
	quiet, blocked := 0, time.Duration(0)
	for quiet <= c.pingsMax && blocked < blockedWriteMax {
		if !sleep(ctx, tick.Until(c.pingInterval)) {
			return false
		}
		switch {
		case c.socket.hasInput.Swap(false):
			quiet, blocked = 0, 0
		case c.socket.isReading.Load():
			quiet++
		default:
			blocked += c.pingInterval
		}
	}
	return true
}

// untilInput returns a context that also ends with the socket's next input.
func (s *socket) untilInput(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	s.onInput.Store(&cancel)
	if s.hasInput.Load() {
		cancel()
	}
	return ctx, cancel
}

func (s *socket) noteInput() {
	s.hasInput.Store(true)
	if s.onInput.Load() != nil {
		(*s.onInput.Swap(nil))()
	}
}

// dialIfSilent searches for a successor whenever a connection is silent, and ends the search when the connection has input
// again. If a successor logs in first, dialIfSilent closes the silent socket and returns the successor.
//
// The context inUse ends with the connection. A search that is under way then continues until ctx ends, so that no login
// is wasted. Otherwise the result is nil. The dialer is a copy, as in dialBetter.
func (c *Client) dialIfSilent(ctx, inUse context.Context, d dialer, conn *connection) *connection {
	for conn.awaitSilence(inUse) {
		search, cancel := conn.socket.untilInput(ctx)
		c.beginSilence()
		d.recall(conn)
		successor, err := c.redial(search, &d, conn)
		isStillWanted := search.Err() == nil
		cancel()
		if err == nil && isStillWanted {
			// A write that is blocked may hold the lock of nats.go, and ends only with the socket.
			conn.socket.Close()
			return successor
		}
		c.endSilence()
		if err == nil {
			successor.Close()
		}
	}
	return nil
}

// beginSilence starts the timers that run while the client has no node. The sessions stay open.
func (c *Client) beginSilence() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.silentSince = time.Now()
	for _, s := range c.sessions {
		s.role.fellSilent()
		if s.state == open {
			s.watchdog.Reset(watchInterval)
		}
	}
}

// endSilence undoes beginSilence, and sends what has waited for the node.
func (c *Client) endSilence() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.silentSince, c.outage = time.Time{}, outage{}
	c.endPauses()
	for _, s := range c.sessions {
		s.openedAt = time.Now()
		if s.state == open {
			s.role.heard()
		}
	}
}

func (c *Client) isSilent() bool { return !c.silentSince.IsZero() }

// holdsNewWork reports whether new jobs and queries wait as if the client had no connection.
func (c *Client) holdsNewWork() bool { return c.isSilent() && time.Since(c.silentSince) > newWorkTime }

// Close ends the connection. nats.go first writes its buffer, which a node that does not read must not delay for long.
func (c *connection) Close() {
	if c.socket != nil {
		limit := time.AfterFunc(closeTimeout, func() { c.socket.Close() })
		defer limit.Stop()
	}
	c.Conn.Close()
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

// Write closes the socket after the application's nats.FlusherTimeout, because a part of the data may be missing.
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
