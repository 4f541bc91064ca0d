// SPDX-License-Identifier: Apache-2.0

// This file has the context of a handler.

package ringpost

import (
	"context"
	"sync"
	"time"
)

// A jobContext creates the real context on first use, so that a handler that ignores its context costs no timer.
type jobContext struct {
	parent   context.Context
	deadline time.Time // zero for a task or a plain message
	once     sync.Once
	real     context.Context
	cancel   context.CancelFunc
}

func (c *jobContext) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }
func (c *jobContext) Done() <-chan struct{}       { return c.get().Done() }
func (c *jobContext) Err() error                  { return c.get().Err() }
func (c *jobContext) Value(key any) any           { return c.get().Value(key) }

func (c *jobContext) get() context.Context {
	c.once.Do(func() {
		if c.deadline.IsZero() {
			c.real, c.cancel = context.WithCancel(c.parent)
		} else {
			c.real, c.cancel = context.WithDeadline(c.parent, c.deadline)
		}
	})
	return c.real
}

// end cancels the context. If the context has not been used, `cancelled` takes the real context's place.
func (c *jobContext) end(cancelled context.Context) {
	c.once.Do(func() { c.real, c.cancel = cancelled, func() {} })
	c.cancel()
}

func (c *jobContext) expiresWithin(d time.Duration) bool {
	return !c.deadline.IsZero() && time.Until(c.deadline) <= d
}
