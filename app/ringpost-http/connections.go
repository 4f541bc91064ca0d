// SPDX-License-Identifier: Apache-2.0

// This file bounds the connections of a listener, and the memory that each one can take before its request is admitted.
//
// A connection is protected while it carries a request that has been admitted. At the limit, a new connection closes the
// one that has been unprotected for the longest time. Idle connections and strangers therefore cannot lock a client out.
//
// A connection speaks only HTTP/1. With HTTP/2, a stranger could make net/http keep hundreds of requests on each one.

package main

import (
	"bytes"
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"ringpost"
)

const (
	// filesReserved are the descriptors for nodes, metrics and reloads.
	filesReserved = 64
	// fieldsMax bounds a head besides headerBytesMax, because a field of 5 bytes takes about 100 bytes of memory.
	fieldsMax = 200
)

// connectionLimit returns how many connections the memory and the process's descriptors allow.
func connectionLimit(memoryBytes int64) int {
	limit := memoryBytes / requestBytes
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) == nil && files.Cur < uint64(limit+filesReserved) {
		limit = max(int64(files.Cur)-filesReserved, int64(files.Cur)/2)
	}
	return int(limit)
}

// connections is a listener whose Accept returns a *connection.
type connections struct {
	net.Listener
	limit int
	tls   *tls.Config // nil for plain HTTP

	mu          sync.Mutex
	count       int
	unprotected list.List // of *connection, the oldest first
}

type connection struct {
	net.Conn // the socket, or TLS on the socket
	// Closing the socket never blocks, and does not look like an orderly end of TLS.
	socket *socket
	all    *connections

	// These fields describe the head of the latest request. net/http orders their uses.
	hasHead              bool
	headLines, headBytes int

	// connections.mu guards these fields.
	isRemoved bool
	place     *list.Element // in `unprotected`, or nil
}

type connectionKey struct{}

func connectionOf(r *http.Request) *connection {
	return r.Context().Value(connectionKey{}).(*connection)
}

// serve runs a server on the connections.
func (all *connections) serve(server *http.Server) error {
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connectionKey{}, conn)
	}
	server.ConnState = func(conn net.Conn, state http.ConnState) { conn.(*connection).onState(state) }
	return server.Serve(all)
}

func (all *connections) Accept() (net.Conn, error) {
	conn, err := socketOf(all.Listener.Accept())
	if err != nil {
		return nil, err
	}
	return all.add(conn.(*socket)), nil
}

func (all *connections) add(s *socket) *connection {
	s.pieceTimeout = writeTimeout
	c := &connection{Conn: s, socket: s, all: all}
	if all.tls != nil {
		c.Conn = tls.Server(s, all.tls)
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	c.place = all.unprotected.PushBack(c)
	all.count++
	if all.count > all.limit {
		oldest := all.unprotected.Front().Value.(*connection)
		all.remove(oldest)
		oldest.socket.Close()
	}
	return c
}

// remove and unlist need the lock.
func (all *connections) remove(c *connection) {
	all.unlist(c)
	if !c.isRemoved {
		c.isRemoved = true
		all.count--
	}
}

func (all *connections) unlist(c *connection) {
	if c.place != nil {
		all.unprotected.Remove(c.place)
		c.place = nil
	}
}

func (c *connection) onState(state http.ConnState) {
	switch state {
	case http.StateActive:
		c.hasHead = true
	case http.StateIdle:
		c.hasHead, c.headLines, c.headBytes = false, 0, 0
	case http.StateClosed:
		c.all.mu.Lock()
		defer c.all.mu.Unlock()
		c.all.remove(c)
	}
}

// Read ends a head that has too many lines. One read may include the beginning of the body, so its lines count only when
// net/http asks for more.
func (c *connection) Read(buffer []byte) (int, error) {
	if c.hasHead {
		return c.Conn.Read(buffer)
	}
	const requestLines = 1
	if c.headLines > requestLines+fieldsMax {
		return 0, refuseHead(c.Conn, http.StatusRequestHeaderFieldsTooLarge, errTooManyFields.Error())
	}
	n, err := c.Conn.Read(buffer)
	c.headLines += bytes.Count(buffer[:n], []byte("\n"))
	c.headBytes += n
	if record, ok := errors.AsType[tls.RecordHeaderError](err); ok && record.Conn != nil {
		return 0, refuseHead(c.socket, http.StatusBadRequest, "this address needs https://")
	}
	return n, err
}

var errTooManyFields = refuse(http.StatusRequestHeaderFieldsTooLarge, ringpost.CodeTooLarge, "a request may have at most %d headers", fieldsMax)

// refuseHead answers a request that net/http has not parsed. After the returned error, net/http closes without a response.
func refuseHead(conn net.Conn, status int, reason string) error {
	_ = conn.SetWriteDeadline(time.Now().Add(headerTimeout)) // The calls fail only if the client has left.
	fmt.Fprintf(conn, "HTTP/1.1 %d %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", status, http.StatusText(status), len(reason), reason)
	conn.Close()
	return &net.OpError{Op: "read", Net: "tcp", Err: errors.New(reason)}
}

// CloseWrite lets net/http deliver a refusal to a client that is still sending.
func (c *connection) CloseWrite() error {
	return c.Conn.(interface{ CloseWrite() error }).CloseWrite()
}

func (c *connection) protect() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.all.unlist(c)
}

func (c *connection) unprotect() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	if !c.isRemoved {
		c.place = c.all.unprotected.PushBack(c)
	}
}

// reset ends the connection with a TCP reset.
func (c *connection) reset() {
	_ = c.socket.SetLinger(0) // The call fails only if the socket is closed already.
	c.socket.Close()
}
