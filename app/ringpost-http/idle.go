// SPDX-License-Identifier: Apache-2.0

// This file keeps the connections of `work` between two requests.

package main

import (
	"slices"
	"sync"
	"time"

	"ringpost/internal/tick"
)

const (
	// idleMax is below the shortest common keep-alive time, which is the 2 s of gunicorn.
	idleMax = time.Second
	// ageMax gives the other connections a turn at a server that serves one connection at a time.
	ageMax = 5 * time.Second
	// expiryInterval frees such a server before a health check is late.
	expiryInterval = 500 * time.Millisecond
)

// idleLines are the connections that may carry a further request. Any goroutine may call the methods.
type idleLines struct {
	mu         sync.Mutex
	lines      []*line
	isExpiring bool // a call of expire is due
}

func (p *idleLines) put(l *line) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lines = append(p.lines, l)
	if !p.isExpiring {
		p.isExpiring = true
		time.AfterFunc(tick.Until(expiryInterval), p.expire)
	}
}

func isExpired(l *line) bool {
	return time.Since(l.idleSince) > idleMax || time.Since(l.dialedAt) > ageMax
}

func (p *idleLines) pop() *line {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.lines) == 0 {
		return nil
	}
	l := p.lines[len(p.lines)-1]
	p.lines = slices.Delete(p.lines, len(p.lines)-1, len(p.lines))
	return l
}

// take returns the latest connection that the server has neither closed nor written to, or nil.
func (p *idleLines) take() *line {
	for l := p.pop(); l != nil; l = p.pop() {
		if !isExpired(l) && l.socket.isQuiet() {
			return l
		}
		l.hangUp()
	}
	return nil
}

// makeRoom closes one connection before a new one is made. A server with a thread for each slot would not accept the new
// one otherwise.
func (p *idleLines) makeRoom() {
	if l := p.pop(); l != nil {
		l.end()
	}
}

// expire closes the connections that may carry no further request.
func (p *idleLines) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lines = slices.DeleteFunc(p.lines, func(l *line) bool {
		if !isExpired(l) {
			return false
		}
		l.hangUp()
		return true
	})
	p.isExpiring = len(p.lines) > 0
	if p.isExpiring {
		time.AfterFunc(tick.Until(expiryInterval), p.expire)
	}
}
