// SPDX-License-Identifier: Apache-2.0

// This file keeps an overloaded pool from working for clients that are about to leave.
//
// HTTP does not tell how long a client waits. A queue that outgrows that time starts each request just before its client
// leaves, and then finishes none. When most clients of a class leave in that way, the relay refuses for a while the
// requests of that class that have waited half as long. Those requests have not run, and the others have time to finish.

package main

import (
	"cmp"
	"math"
	"math/bits"
	"strconv"
	"sync"
	"time"
)

const (
	// A client that leaves sooner than patienceMin has another reason than the wait. So does a client whose request has run
	// for more than runPerWaitMax times its wait.
	patienceMin   = 900 * time.Millisecond
	runPerWaitMax = 4
	// A limit begins when the departures outnumber the other requests by this many.
	departuresMax = 4
	// A limit ends after this many times its own length, so that the relay notices more patient clients.
	limitLifetimes = 20
)

// A groupDigest stands for the message groups with the same hash, which bounds the relay's memory.
type groupDigest uint8

// timeoutScales covers the timeouts up to several hours.
const timeoutScales = 16

// A clientClass has the clients of one group that announce similar timeouts, so that hasty clients do not get patient ones
// refused.
type clientClass struct {
	group groupDigest
	scale int // the number of bits in the timeout's seconds, or 0 if the timeout is unknown
}

// classOf uses the fields in which the clients of OpenAI and Anthropic announce their timeouts.
func classOf(head *requestHead) clientClass {
	text := cmp.Or(head.header.Get("X-Stainless-Read-Timeout"), head.header.Get("X-Stainless-Timeout"))
	seconds, _ := strconv.ParseFloat(text, 64)
	return clientClass{head.group, min(bits.Len(uint(math.Ceil(seconds))), timeoutScales-1)}
}

// patience is what a relay knows about its clients. Any goroutine may call the methods.
type patience struct {
	mu      sync.Mutex
	classes [math.MaxUint8 + 1][timeoutScales]struct {
		departures int
		waitMax    time.Duration
		leftAfter  time.Duration // A client that has waited for longer is more patient than the one that caused the limit.
		endsAt     time.Time     // of waitMax
	}
}

// isExhausted reports whether a request has waited so long that its client would probably leave before the end.
func (p *patience) isExhausted(class clientClass, waited time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &p.classes[class.group][class.scale]
	return waited > c.waitMax && waited <= c.leftAfter && time.Now().Before(c.endsAt)
}

// noteStay records a request whose client has stayed until the first byte of the body.
func (p *patience) noteStay(class clientClass) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &p.classes[class.group][class.scale]
	c.departures = max(c.departures-1, 0)
}

// noteDeparture records a request whose client has left between the start and the first byte of the body.
func (p *patience) noteDeparture(class clientClass, waited, ran time.Duration) {
	isDueToWait := waited+ran >= patienceMin && ran <= runPerWaitMax*waited
	if !isDueToWait {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &p.classes[class.group][class.scale]
	c.departures++
	if c.departures == departuresMax {
		c.departures = 0
		c.waitMax = waited / 2
		c.leftAfter = waited + ran
		c.endsAt = time.Now().Add(limitLifetimes * c.waitMax)
	}
}
