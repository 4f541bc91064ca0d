// SPDX-License-Identifier: Apache-2.0

// This file bounds the connections of the front door.
//
// A connection is protected while it carries a request that has been admitted. At the limit, a new connection closes the
// one that has been unprotected for the longest time. Idle connections and strangers therefore cannot lock a client out.

package main

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"syscall"
)

// filesReserved are the descriptors for nodes, metrics and reloads.
const filesReserved = 64

// connectionLimit returns how many connections the memory and the process's descriptors allow.
func connectionLimit(memoryBytes int64) int {
	limit := memoryBytes / requestBytes
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) == nil && files.Cur < uint64(limit+filesReserved) {
		limit = max(int64(files.Cur)-filesReserved, int64(files.Cur)/2)
	}
	return int(limit)
}

type connections struct {
	limit int

	mu          sync.Mutex
	open        map[net.Conn]*connection
	unprotected list.List // of *connection, the oldest first
}

type connection struct {
	all  *connections
	conn net.Conn // as net/http sees it, which may be a TLS connection
	// connections.mu guards these fields.
	requests int           // admitted ones; HTTP/2 can have several
	place    *list.Element // in `unprotected`, or nil
}

type connectionKey struct{}

func newConnections(limit int) *connections {
	return &connections{limit: limit, open: map[net.Conn]*connection{}}
}

func connectionOf(r *http.Request) *connection {
	return r.Context().Value(connectionKey{}).(*connection)
}

// add is the server's ConnContext.
func (all *connections) add(ctx context.Context, conn net.Conn) context.Context {
	all.mu.Lock()
	defer all.mu.Unlock()
	c := &connection{all: all, conn: conn}
	c.place = all.unprotected.PushBack(c)
	all.open[conn] = c
	if len(all.open) > all.limit {
		oldest := all.unprotected.Front().Value.(*connection)
		all.remove(oldest)
		oldest.socket().Close()
	}
	return context.WithValue(ctx, connectionKey{}, c)
}

// onState is the server's ConnState.
func (all *connections) onState(conn net.Conn, state http.ConnState) {
	if state != http.StateClosed {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if c := all.open[conn]; c != nil {
		all.remove(c)
	}
}

// remove and unlist need the lock.
func (all *connections) remove(c *connection) {
	all.unlist(c)
	delete(all.open, c.conn)
}

func (all *connections) unlist(c *connection) {
	if c.place != nil {
		all.unprotected.Remove(c.place)
		c.place = nil
	}
}

func (c *connection) protect() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.requests++
	c.all.unlist(c)
}

func (c *connection) unprotect() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.requests--
	if c.requests == 0 && c.all.open[c.conn] == c {
		c.place = c.all.unprotected.PushBack(c)
	}
}

// socket returns the TCP connection. Closing the socket never blocks, and does not look like an orderly end of TLS.
func (c *connection) socket() *socket {
	if secure, ok := c.conn.(*tls.Conn); ok {
		return secure.NetConn().(*socket)
	}
	return c.conn.(*socket)
}

// reset ends the connection with a TCP reset.
func (c *connection) reset() {
	_ = c.socket().SetLinger(0) // The call fails only if the socket is closed already.
	c.socket().Close()
}
