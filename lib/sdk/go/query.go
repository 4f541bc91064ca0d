// SPDX-License-Identifier: Apache-2.0

// This file sends queries. A query is a plain NATS request with one reply, such as a publication or a question about a task.

package ringpost

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
)

type query struct {
	prefix, queue string // of the subject
	data          []byte
	header        Header
	// isWait marks a query that changes nothing and may take long. The client leaves a node without waiting for the reply.
	isWait bool
}

type reply struct {
	data   []byte
	header Header
	err    *JobError
}

// An openQuery awaits its reply.
type openQuery struct {
	replies chan<- reply
	isWait  bool
}

// withPatience gives a deadline to a context that has none.
func withPatience(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, patience)
}

// repeat calls `try` until that function accepts its reply, or until ctx ends. After a deadline that passes between two
// calls, the result is the last reply.
func (c *Client) repeat(ctx context.Context, try func() (r reply, isFinal bool)) reply {
	var pauses backoff
	for ctx.Err() == nil {
		r, isFinal := try()
		if isFinal {
			return r
		}
		c.pause(ctx, pauses.next(0))
		if ctx.Err() == context.DeadlineExceeded {
			return r
		}
	}
	return reply{err: contextError(ctx).(*JobError)}
}

// pause waits before a query is repeated. Without a usable connection, the pause instead lasts until that may have
// changed, so that waiting calls cost nothing during an outage.
func (c *Client) pause(ctx context.Context, duration time.Duration) {
	c.mu.Lock()
	isUsable := c.takesQueries() || c.state == closed || c.outage.err != nil
	changed := c.changed
	c.mu.Unlock()
	var timer <-chan time.Time
	if isUsable {
		timer = time.After(duration)
	}
	select {
	case <-timer:
	case <-changed:
	case <-ctx.Done():
	}
}

// takesQueries reports whether a query may be sent now. A draining node gets none, because the reply could be lost when the
// node closes the connection.
func (c *Client) takesQueries() bool { return c.state == online && !c.holdsNewWork() }

// endPauses wakes the queries that wait for a connection. The caller has the lock.
func (c *Client) endPauses() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// ask sends a query once, and waits for the reply or the end of ctx.
func (c *Client) ask(ctx context.Context, q query) reply {
	replies := make(chan reply, 1)
	c.mu.Lock()
	number := c.nextNumber()
	c.queries[number] = openQuery{replies, q.isWait}
	switch err := checkSize("the message", len(q.data)+headerBytes(q.header), c.maxPayload); {
	case err != nil:
		c.failQuery(number, err)
	case c.state == closed:
		c.failQuery(number, errClosed())
	case c.outage.err != nil:
		c.failQuery(number, c.outage.err)
	case !c.takesQueries():
		c.failQuery(number, errNoNode())
	default:
		m := c.outbox.subject(q.prefix).name(q.queue).send(q.data)
		m.header, m.query = q.header, number
	}
	c.mu.Unlock()

	select {
	case r := <-replies:
		return r
	case <-ctx.Done():
		c.mu.Lock()
		defer c.mu.Unlock()
		c.failQuery(number, contextError(ctx))
		return <-replies
	}
}

// endQuery passes a reply to its query, unless the query has ended already.
func (c *Client) endQuery(number uint64, r reply) {
	if q, isOpen := c.queries[number]; isOpen {
		delete(c.queries, number)
		q.replies <- r
	}
}

// failQuery ends a query with a *JobError.
func (c *Client) failQuery(number uint64, err error) { c.endQuery(number, reply{err: err.(*JobError)}) }

func (c *Client) onReply(m *nats.Msg) {
	r := reply{data: m.Data, header: m.Header}
	if code := m.Header.Get("Nats-Service-Error-Code"); code != "" {
		r.err = clientError(code, m.Header.Get("Nats-Service-Error"))
	} else if m.Header.Get("Status") != "" { // "no responders"
		r.err = errNoNode().(*JobError)
	}
	args := tokens(m.Subject[len(c.replyPrefix):])
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endQuery(args.number(), r)
}

// code returns the code of the reply's error, or the empty string after a success.
func (r reply) code() string {
	if r.err == nil {
		return ""
	}
	return r.err.Code
}
