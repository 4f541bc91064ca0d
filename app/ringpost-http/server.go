// SPDX-License-Identifier: Apache-2.0

// This file has the connections of `work` to its HTTP server.
//
// An http.Transport repeats some requests on another connection, and does not tell whether a failed request was sent. The
// relay therefore takes single connections. A request that has got no connection has not reached the server, and any
// other request may have. Every connection goes to the one address of --to, whatever a request or a response says.

package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// idleTimeout is below the keep-alive times of common servers, which begin at 2 s. A server therefore does not close a
	// connection just as a request is written.
	idleTimeout            = time.Second
	responseHeaderBytesMax = 64 << 10
	// An abandoned request keeps its slot for up to lingerMin. Each time that a server stays silent for so long, the time
	// doubles, until the server ends a request properly.
	lingerMin, lingerMax = 10 * time.Second, 80 * time.Second
)

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// A server is the HTTP server of `work`. Any goroutine may call the methods.
type server struct {
	url       *url.URL
	address   string // HOST:PORT
	transport *http.Transport

	mu         sync.Mutex
	idle       []idleConn // the oldest first
	isSweepDue bool
	linger     time.Duration
}

// A serverConn is one connection to the server.
type serverConn struct {
	*http.ClientConn
	socket *socket
	closed chan struct{}
}

// dialKey is the key under which a dial's context has the serverConn.
type dialKey struct{}

type idleConn struct {
	*serverConn
	expiresAt time.Time
}

func newServer(address *url.URL) *server {
	port := cmp.Or(address.Port(), defaultPorts[address.Scheme])
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	return &server{url: address, address: net.JoinHostPort(address.Hostname(), port), linger: lingerMin, transport: &http.Transport{
		DialContext:            dialServer,
		Protocols:              &protocols,
		DisableCompression:     true,
		TLSHandshakeTimeout:    dialTimeout,
		MaxResponseHeaderBytes: responseHeaderBytesMax,
	}}
}

func dialServer(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := dialSocket(ctx, network, address)
	if err != nil {
		return nil, err
	}
	c := ctx.Value(dialKey{}).(*serverConn)
	c.socket = conn.(*socket)
	return serverSocket{conn, sync.OnceFunc(func() { close(c.closed) })}, nil
}

// A serverSocket hides the errors of writes. A server may refuse an upload and close the connection without reading the
// body, and its response must not be lost for that. Without a response, the next read fails.
type serverSocket struct {
	net.Conn
	onClose func()
}

func (s serverSocket) Close() error {
	s.onClose()
	return s.Conn.Close()
}

func (s serverSocket) Write(data []byte) (int, error) {
	_, _ = s.Conn.Write(data)
	return len(data), nil
}

// locate returns the URL at which net/http requests a path and a query from this server.
func (s *server) locate(target string) (*url.URL, error) {
	if !strings.HasPrefix(target, "/") || strings.Contains(target, " ") {
		return nil, fmt.Errorf("the path %.100q must begin with a slash, and must not contain a space", target)
	}
	location, err := url.ParseRequestURI(target)
	if err != nil {
		return nil, err
	}
	location.Scheme, location.Host = s.url.Scheme, s.url.Host
	// Opaque keeps the client's escapes exactly. But with two slashes, net/http would send the path as the name of a host.
	if !strings.HasPrefix(target, "//") {
		location.Opaque, _, _ = strings.Cut(target, "?")
	}
	return location, nil
}

// newRequest builds the request for a job. The request takes over the header.
func (s *server) newRequest(ctx context.Context, head *requestHead, body []byte) (*http.Request, error) {
	if head.method == http.MethodConnect {
		return nil, fmt.Errorf("the method %s is not relayed", head.method)
	}
	location, err := s.locate(head.target)
	if err != nil {
		return nil, err
	}
	removeHopByHop(head.header)
	delete(head.header, "Expect")
	if _, hasAgent := head.header["User-Agent"]; !hasAgent {
		head.header.Set("User-Agent", "") // net/http would add its own.
	}
	request := &http.Request{Method: head.method, URL: location, Header: head.header, ContentLength: int64(len(body))}
	if len(body) > 0 {
		request.Body = io.NopCloser(bytes.NewReader(body))
	}
	request.Close = mayConfuse(head.method, body)
	return request.WithContext(ctx), nil
}

// mayConfuse reports whether a request must be the last on its connection, which other clients would use next. A server
// that ignores a body reads that body as a further request, and some servers answer HEAD with a body.
func mayConfuse(method string, body []byte) bool {
	switch method {
	case http.MethodHead:
		return true
	case http.MethodPost, http.MethodPut, http.MethodPatch:
		return bytes.Contains(body, []byte("HTTP/"))
	default:
		return len(body) > 0
	}
}

// dial returns a new connection, which is reserved for one request.
func (s *server) dial(ctx context.Context) (*serverConn, error) {
	conn := &serverConn{closed: make(chan struct{})}
	var err error
	conn.ClientConn, err = s.transport.NewClientConn(context.WithValue(ctx, dialKey{}, conn), s.url.Scheme, s.address)
	if err != nil {
		return nil, err
	}
	if err := conn.Reserve(); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// connect returns an idle or a new connection, which is reserved for one request.
func (s *server) connect(ctx context.Context) (*serverConn, error) {
	for {
		conn, isIdle := s.takeIdle()
		if !isIdle {
			return s.dial(ctx)
		}
		if time.Now().Before(conn.expiresAt) && conn.Reserve() == nil {
			return conn.serverConn, nil
		}
		conn.Close()
	}
}

func (s *server) takeIdle() (idleConn, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.idle) == 0 {
		return idleConn{}, false
	}
	last := len(s.idle) - 1
	conn := s.idle[last]
	s.idle = slices.Delete(s.idle, last, last+1)
	return conn, true
}

// abandon ends a request that nobody wants any more, and returns when the connection is closed.
//
// The server sees the end of its input, as after a close. But the request keeps its slot until the server answers or
// closes, because many servers finish a request anyway. A server that hangs thus attracts no further requests.
func (s *server) abandon(ctx context.Context, conn *serverConn) {
	defer conn.Close()
	_ = conn.socket.CloseWrite() // The call fails only if the connection has ended.
	s.mu.Lock()
	linger := s.linger
	s.mu.Unlock()
	select {
	case <-conn.closed:
	case <-ctx.Done():
	case <-time.After(linger):
		slog.Warn("the server has not ended a cancelled request; freeing the slot", "after", linger)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.linger = min(2*linger, lingerMax)
	}
}

// keep stores the connection of a request that has ended properly, for the next request.
func (s *server) keep(conn *serverConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.linger = lingerMin
	s.idle = append(s.idle, idleConn{conn, time.Now().Add(idleTimeout)})
	s.scheduleSweep()
}

// scheduleSweep needs the lock.
func (s *server) scheduleSweep() {
	if len(s.idle) > 0 && !s.isSweepDue {
		s.isSweepDue = true
		time.AfterFunc(time.Until(s.idle[0].expiresAt), s.sweep)
	}
}

// sweep closes the connections that have expired. A server with one thread serves nobody else while it has a connection.
func (s *server) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.idle) > 0 && !time.Now().Before(s.idle[0].expiresAt) {
		go s.idle[0].Close() // Closing a TLS connection can block.
		s.idle = s.idle[1:]
	}
	s.isSweepDue = false
	s.scheduleSweep()
}
