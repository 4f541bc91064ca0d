// SPDX-License-Identifier: Apache-2.0

// This file publishes plain messages.

package ringpost

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
)

// Publish enqueues a plain message, and returns when the queue has the message. Any error is a [*JobError].
//
// While no node can take the message, Publish keeps trying until ctx ends, or for 30 s if ctx has no deadline.
// After [CodeOutcomeUnknown], [CodeDeadlineExceeded] or [CodeCancelled], the message may be in the queue.
func (c *Client) Publish(ctx context.Context, queue string, data []byte, options ...PublishOption) error {
	if ctx == nil {
		return errNilContext()
	}
	header, err := headerOf(queue, options, PublishOption.applyToMessage)
	if err != nil {
		return err
	}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	for ctx.Err() == nil {
		err = c.publishOnce(ctx, queue, data, header)
		if failure, _ := err.(*JobError); failure == nil || failure.Code != CodeUnavailable {
			return err
		}
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
			if ctx.Err() == context.DeadlineExceeded {
				return err
			}
		}
	}
	return contextError(ctx)
}

func (c *Client) publishOnce(ctx context.Context, queue string, data []byte, header Header) error {
	outcome := make(chan error, 1)
	c.mu.Lock()
	number := c.nextNumber()
	c.publications[number] = outcome
	switch err := checkSize("the message", len(data)+headerBytes(header), c.maxPayload); {
	case err != nil:
		c.confirm(number, err)
	case c.state == closed:
		c.confirm(number, errClosed())
	case c.outage.err != nil:
		c.confirm(number, c.outage.err)
	case c.state != online:
		// A draining node gets no message, because the confirmation could be lost when the node closes the connection.
		c.confirm(number, errNoNode())
	default:
		m := c.outbox.subject(publishPrefix).queue(queue).send(data)
		m.header, m.publication = header, number
	}
	c.mu.Unlock()

	select {
	case err := <-outcome:
		return err
	case <-ctx.Done():
		c.mu.Lock()
		defer c.mu.Unlock()
		c.confirm(number, contextError(ctx))
		return <-outcome
	}
}

// confirm ends a publication, unless the publication has ended already.
func (c *Client) confirm(number uint64, err error) {
	if outcome := c.publications[number]; outcome != nil {
		delete(c.publications, number)
		outcome <- err
	}
}

func (c *Client) onReply(m *nats.Msg) {
	var err error
	if code := m.Header.Get("Nats-Service-Error-Code"); code != "" {
		err = clientError(code, m.Header.Get("Nats-Service-Error"))
	} else if m.Header.Get("Status") != "" { // "no responders"
		err = errNoNode()
	}
	args := tokens(m.Subject[len(c.replyPrefix):])
	c.mu.Lock()
	defer c.mu.Unlock()
	c.confirm(args.number(), err)
}
