// SPDX-License-Identifier: Apache-2.0

// This file keeps an overloaded pool from working for clients that are about to leave.
//
// HTTP does not tell how long a client waits. A queue that outgrows that time starts each request just before its client
// leaves, and then finishes none. When most clients of a group leave in that way, the relay refuses for a while the
// group's requests that have waited half as long. Those requests have not run, and the others have time to finish.

package main

import (
	"math"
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

// patience is what a relay knows about its clients. Any goroutine may call the methods.
type patience struct {
	mu     sync.Mutex
	groups [math.MaxUint8 + 1]struct {
		departures int
		waitMax    time.Duration
		endsAt     time.Time // of waitMax
	}
}

// isExhausted reports whether a request has waited so long that its client would probably leave before the end.
func (p *patience) isExhausted(group groupDigest, waited time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := &p.groups[group]
	return waited > g.waitMax && time.Now().Before(g.endsAt)
}

// noteStay records a request whose client has stayed until the end.
func (p *patience) noteStay(group groupDigest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := &p.groups[group]
	g.departures = max(g.departures-1, 0)
}

// noteDeparture records a request whose client has left while the request ran.
func (p *patience) noteDeparture(group groupDigest, waited, ran time.Duration) {
	isDueToWait := waited+ran >= patienceMin && ran <= runPerWaitMax*waited
	if !isDueToWait {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	g := &p.groups[group]
	g.departures++
	if g.departures == departuresMax {
		g.departures = 0
		g.waitMax = waited / 2
		g.endsAt = time.Now().Add(limitLifetimes * g.waitMax)
	}
}
