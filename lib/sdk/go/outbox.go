// SPDX-License-Identifier: Apache-2.0

// This file has the goroutine that passes messages to nats.go. A call of nats.go blocks while the socket is full or a
// reconnect is under way, so no goroutine of the application makes such a call.

package ringpost

import (
	"runtime"
	"slices"
	"strconv"

	"github.com/nats-io/nats.go"
)

const (
	// idleBytesMax is how much memory a batch, or the spare buffers together, keep for reuse while the client is idle.
	idleBytesMax = 4 << 20
	// roundBytes is how much the writer collects at a time. A small batch stays in the CPU's cache.
	roundBytes = 32 << 10
)

type outbox struct {
	wake chan struct{}
	next batch
	// These queues have the jobs that wait for the writer. The chunks that a job gains meanwhile share one message.
	requests  fifo[*request]
	responses fifo[*Job]
	// reports has the workers whose slots may have changed.
	reports fifo[*worker]
	// expectsChunks is set if a job has gained a chunk while other handlers of its worker run, or is submitted while other
	// jobs run, whose callers may submit their next ones at the same moment.
	expectsChunks bool
}

// A fifo is a queue that reuses its memory.
type fifo[T any] struct {
	items []T
	head  int
}

func (f *fifo[T]) len() int { return len(f.items) - f.head }

func (f *fifo[T]) push(item T) { f.items = append(f.items, item) }

func (f *fifo[T]) first() T { return f.items[f.head] }

func (f *fifo[T]) pop() T {
	item := f.items[f.head]
	if f.head++; f.head >= f.len() {
		f.items, f.head = slices.Delete(f.items, 0, f.head), 0
	}
	return item
}

// A batch is a sequence of messages, whose subjects and payloads follow each other in one buffer.
type batch struct {
	bytes    []byte
	messages []outgoing
	// A large payload can instead stay in the buffer of its job. The batch is then a user of that buffer.
	borrowed      []*chunkBuffer
	borrowedBytes int
}

type outgoing struct {
	subjectEnd, end int    // offsets in batch.bytes
	payload         []byte // replaces the payload in batch.bytes, unless nil
	header          Header
	query           uint64 // the number of a query, or 0 for a command
}

func (b *batch) reset() {
	clear(b.messages)
	clear(b.borrowed)
	b.borrowed, b.borrowedBytes = b.borrowed[:0], 0
	b.bytes, b.messages = b.bytes[:0], b.messages[:0]
	if cap(b.bytes) > idleBytesMax {
		b.bytes = nil
	}
}

// subject starts a message. The caller completes the message with send.
func (o *outbox) subject(prefix string) *outbox {
	o.next.bytes = append(o.next.bytes, prefix...)
	return o
}

func (o *outbox) number(n uint64) *outbox {
	o.next.bytes = strconv.AppendUint(append(o.next.bytes, '.'), n, 10)
	return o
}

func (o *outbox) name(name string) *outbox {
	o.next.bytes = appendEscaped(append(o.next.bytes, '.'), name)
	return o
}

// send completes a message with a copy of the parts of its payload, and returns the message.
func (o *outbox) send(parts ...[]byte) *outgoing {
	b := &o.next
	subjectEnd := len(b.bytes)
	for _, part := range parts {
		b.bytes = append(b.bytes, part...)
	}
	b.messages = append(b.messages, outgoing{subjectEnd: subjectEnd, end: len(b.bytes)})
	signal(o.wake)
	return &b.messages[len(b.messages)-1]
}

// lend completes a message without a copy. The payload lies in the buffer, and must not change while the buffer has users.
func (o *outbox) lend(buffer *chunkBuffer, payload []byte) {
	o.send().payload = payload
	buffer.users++
	o.next.borrowed = append(o.next.borrowed, buffer)
	o.next.borrowedBytes += len(payload)
}

// collect fills the next batch, and leaves the signal set only if jobs still wait.
func (c *Client) collect() {
	o := &c.outbox
	for o.reports.len() > 0 {
		o.reports.pop().report()
	}
	for o.requests.len()+o.responses.len() > 0 {
		if len(o.next.bytes)+o.next.borrowedBytes >= roundBytes {
			signal(o.wake)
			return
		}
		if o.requests.len() > 0 {
			c.requester.submit(o.requests.pop())
		}
		if o.responses.len() > 0 {
			if job := o.responses.pop(); job.isListed {
				job.flush()
			}
		}
	}
	select {
	case <-o.wake:
	default:
	}
}

// yieldToHandlers lets the handlers that are ready to run add their chunks to the next batch. The chunks of many jobs often
// become ready together, as the tokens of a language model do. Go would run the writer directly after the first handler, and
// each chunk would cost a system call. The lock is released meanwhile.
func (c *Client) yieldToHandlers() {
	if !c.outbox.expectsChunks {
		return
	}
	c.mu.Unlock()
	runtime.Gosched()
	c.mu.Lock()
	c.outbox.expectsChunks = false
}

// write runs until the client is closed.
func (c *Client) write() {
	var b batch
	for {
		select {
		case <-c.outbox.wake:
		case <-c.done:
			return
		}
		c.mu.Lock()
		c.yieldToHandlers()
		c.collect()
		b, c.outbox.next = c.outbox.next, b
		conn := c.conn
		c.mu.Unlock()

		start := 0
		for _, m := range b.messages {
			msg := nats.Msg{Subject: string(b.bytes[start:m.subjectEnd]), Header: m.header, Data: b.bytes[m.subjectEnd:m.end]}
			start = m.end
			if m.payload != nil {
				msg.Data = m.payload
			}
			if m.query != 0 {
				msg.Reply = c.replyPrefix + strconv.FormatUint(m.query, 10)
			}
			// A command fails only with its connection, and the session then resumes. With the error below, nothing was sent.
			if conn.publish(&msg) == nats.ErrReconnectBufExceeded && m.query != 0 {
				c.mu.Lock()
				c.failQuery(m.query, errNoNode())
				c.mu.Unlock()
			}
		}
		c.returnBuffers(b.borrowed)
		b.reset()
	}
}

// returnBuffers ends a batch's use of buffers, whose bytes nats.go has copied.
func (c *Client) returnBuffers(buffers []*chunkBuffer) {
	if len(buffers) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, buffer := range buffers {
		c.spare.put(buffer)
	}
}
