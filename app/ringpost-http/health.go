// SPDX-License-Identifier: Apache-2.0

// This file offers the slots of `work` while its server is healthy.
//
// A server is healthy from a successful check until a check fails or is late, or until a request loses its connection. A
// server whose slots are all busy may have no thread left for a check, so a check's time runs only while a slot is free.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"ringpost"
	"ringpost/internal/tick"
)

const (
	healthyInterval   = time.Second
	unhealthyInterval = 200 * time.Millisecond
	checkLateAfter    = 2 * time.Second
	checkTimeout      = 30 * time.Second
	// A dying server closes its sockets one by one, so a check directly after a failed request could still connect.
	pauseAfterFailure = 20 * time.Millisecond
	// warningPause bounds the log, because the text of a cause can differ in every check.
	warningPause = 3 * time.Second
)

var (
	errNotChecked = errors.New("the server has not been checked yet")
	errLate       = fmt.Errorf("the health check has had no answer for %v", checkLateAfter)
)

// health is the state of a server. Any goroutine may call the methods.
type health struct {
	server    *server
	path      string // empty if a connection is enough
	queue     string
	slotCount int
	slots     ringpost.Slots
	hasFailed chan struct{} // asks for an early check

	mu       sync.Mutex
	cause    error  // nil while the server is healthy
	failures uint64 // of requests; a check that began before the latest failure proves nothing
	warning  string // the cause that was logged last
	warnedAt time.Time

	active    int       // the requests at the server
	withheld  int       // the slots of requests that have outlived their handlers
	fullUntil time.Time // when all slots were last busy
}

func newHealth(s *server, path, queue string, slotCount int) *health {
	serverHealthy.WithLabelValues(queue).Set(0)
	jobsActive.WithLabelValues(queue).Set(0)
	jobsAbandoned.WithLabelValues(queue).Set(0)
	return &health{server: s, path: path, queue: queue, slotCount: slotCount, hasFailed: make(chan struct{}, 1), cause: errNotChecked}
}

// problem returns why the server is not healthy, or nil.
func (h *health) problem() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.cause
}

// noteFailure withdraws the slots until the next successful check. The call must precede the end of the failed job, so
// that the job's slot gets no further job.
func (h *health) noteFailure(cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.failures++
	h.set(cause)
	notify(h.hasFailed)
}

// addActive counts a request that begins (1) or ends (-1) at the server.
func (h *health) addActive(change int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.active >= h.slotCount {
		h.fullUntil = time.Now()
	}
	h.active += change
	jobsActive.WithLabelValues(h.queue).Set(float64(h.active))
}

// freeFor returns for how long the server has had a free slot without interruption.
func (h *health) freeFor() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.active >= h.slotCount {
		return 0
	}
	return time.Since(h.fullUntil)
}

// addWithheld takes a slot out of the offer (1), or puts the slot back (-1).
func (h *health) addWithheld(change int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.withheld += change
	h.offer()
}

// offer needs the lock.
func (h *health) offer() {
	count := 0
	if h.cause == nil {
		count = h.slotCount - h.withheld
	}
	_ = h.slots.Set(count) // The call fails only for a number that the options have refused.
}

// set needs the lock.
func (h *health) set(cause error) {
	previous := h.cause
	h.cause = cause
	hasChanged := (cause == nil) != (previous == nil) || previous == errNotChecked
	if !hasChanged && !h.isNewCause(cause) {
		return
	}
	serverHealthy.WithLabelValues(h.queue).Set(numberOf(cause == nil))
	h.offer()
	if cause == nil {
		slog.Info("the server is healthy; offering its slots")
	} else {
		h.warning, h.warnedAt = cause.Error(), time.Now()
		slog.Warn("the server is not healthy; taking no jobs until a check succeeds; if the server runs, check --to and --health",
			"server", h.server.url, "cause", cause)
	}
}

// isNewCause reports whether a server that stays unhealthy needs a further warning. A server that starts refuses
// connections at first, and only a later cause shows that --health is wrong.
func (h *health) isNewCause(cause error) bool {
	return cause != nil && cause.Error() != h.warning && time.Since(h.warnedAt) > warningPause
}

// run checks the server until ctx ends.
func (h *health) run(ctx context.Context) {
	for ctx.Err() == nil {
		h.check(ctx)
		interval := healthyInterval
		if h.problem() != nil {
			interval = unhealthyInterval
		}
		select {
		case <-time.After(tick.Until(interval)):
		case <-h.hasFailed:
			time.Sleep(pauseAfterFailure)
		}
	}
}

func (h *health) check(ctx context.Context) {
	h.mu.Lock()
	failuresBefore := h.failures
	h.mu.Unlock()

	probing, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- h.probe(probing) }()
	cause := h.await(result, checkLateAfter)
	if cause == errLate {
		h.noteFailure(cause)
		failuresBefore++
		cause = h.await(result, checkTimeout)
	}
	// A busy server can also be late in accepting the connection, or in the TLS handshake.
	if failure, ok := errors.AsType[net.Error](cause); ok && failure.Timeout() && h.freeFor() < checkLateAfter {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if ctx.Err() == nil && h.failures == failuresBefore {
		h.set(cause)
	}
}

// await returns the result of a probe, or errLate once the server has had a free slot for the time `limit`.
func (h *health) await(result <-chan error, limit time.Duration) error {
	for left := limit; left > 0; left = limit - h.freeFor() {
		select {
		case cause := <-result:
			return cause
		case <-time.After(left):
		}
	}
	return errLate
}

func (h *health) probe(ctx context.Context) error {
	if h.path == "" {
		conn, err := h.server.connect(ctx, false)
		if err == nil {
			conn.line.hangUp()
		}
		return err
	}
	err := h.get(ctx, true)
	if errors.Is(err, errClosedWhileIdle) {
		return h.get(ctx, false)
	}
	return err
}

// get requests the path of the check. A check can borrow a kept connection, but does not prolong its life.
func (h *health) get(ctx context.Context, mayReuse bool) error {
	head := &requestHead{method: http.MethodGet, target: h.path, header: http.Header{"User-Agent": {"ringpost-http"}}}
	request, err := h.server.newRequest(head, nil)
	if err != nil {
		return err
	}
	conn, err := h.server.connect(ctx, mayReuse)
	if err != nil {
		return err
	}
	defer conn.Close()
	stopWatching := context.AfterFunc(ctx, conn.line.abort)
	defer func() {
		if stopWatching() && conn.isReused {
			h.server.keep(conn, conn.line.idleSince)
		}
	}()
	request.Close = !conn.isReused
	response, err := conn.send(request)
	if err != nil {
		return fmt.Errorf("GET %s: %w", h.path, err)
	}
	defer response.Body.Close()
	// Some servers log an error if a client leaves before the end of the response.
	_, _ = io.CopyN(io.Discard, response.Body, pieceBytes)
	if response.StatusCode < http.StatusOK || response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("GET %s has the status %d", h.path, response.StatusCode)
	}
	return nil
}
