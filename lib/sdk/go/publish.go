// SPDX-License-Identifier: Apache-2.0

// This file publishes plain messages.

package ringpost

import "context"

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
	ctx, cancel := withPatience(ctx)
	defer cancel()
	r := c.repeat(ctx, func() (reply, bool) {
		r := c.ask(ctx, query{prefix: publishPrefix, queue: queue, data: data, header: header})
		return r, r.code() != CodeUnavailable
	})
	if r.err != nil {
		return r.err
	}
	return nil
}
