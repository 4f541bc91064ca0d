// SPDX-License-Identifier: Apache-2.0

// This file makes one attempt to connect to one node.
//
// A live node greets a connection at once, but a busy node then queues the TLS handshake and the login. nats.go has one
// short timeout for all of these steps, and a client that leaves after that timeout wastes the node's work. An attempt
// therefore gives nats.go a socket whose deadline moves when the greeting arrives.

package ringpost

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
)

// loginTimeout is how long an attempt lasts after the greeting. An overloaded node prefers a new attempt to an older attempt.
const loginTimeout = 12 * time.Second

// A connection is one connection of nats.go, which never reconnects.
type connection struct {
	*nats.Conn
	node   node
	socket *socket // nil with nats.InProcessServer
	// These channels get a signal when the node begins to drain, and when the connection ends.
	draining, lost chan struct{}
	usesRaft       bool
	pingInterval   time.Duration
	pingsMax       int
	// peers has what the node has announced. Asking nats.go takes its lock, which a blocked write may hold.
	peers atomic.Pointer[peers]
	// isLeaderless is true while the node reports that it has no leader. leaderLost gets a signal with each such report.
	isLeaderless atomic.Bool
	leaderLost   chan struct{}
}

// peers has the URLs of the other nodes, and whether the node that has announced them requires TLS.
type peers struct {
	servers     []string
	requiresTLS bool
}

func peersOf(conn *nats.Conn) *peers { return &peers{conn.DiscoveredServers(), conn.TLSRequired()} }

// An attempt is the dialer that nats.go uses for one connection.
type attempt struct {
	ctx        context.Context // The attempt fails at once when ctx ends.
	options    *nats.Options
	onGreeting func()
	// After a failed login without TLS, nats.go goes on to the nodes in the greeting. mayMoveOn allows that.
	mayMoveOn bool
	socket    *socket // the latest, or nil
	isOver    atomic.Bool
}

// A socket is a TCP connection that observes the login. nats.go reads in one goroutine at a time.
type socket struct {
	net.Conn
	attempt *attempt
	// detach keeps the socket open beyond the attempt's context, and reports whether the socket is still open.
	detach    func() bool
	isGreeted bool
	greeting  []byte                             // the input until the end of its first line
	failure   error                              // why the login has failed, as far as the plain bytes show
	hasInput  atomic.Bool                        // Input has arrived since the last check of the silence.
	isReading atomic.Bool                        // nats.go waits for input, and not for its own blocked write.
	onInput   atomic.Pointer[context.CancelFunc] // ends the search for a successor
	spool     spool
}

// connect connects to a node and logs in.
func (a *attempt) connect(n node) (*connection, error) {
	c := &connection{node: n, draining: make(chan struct{}, 1), lost: make(chan struct{}, 1),
		leaderLost: make(chan struct{}, 1)}
	options := *a.options
	options.Url, options.CustomDialer = n.url.String(), a
	options.MaxPingsOut = math.MaxInt // awaitSilence applies the limit.
	options.SkipHostLookup = true     // dialHost looks the name up.
	if n.tlsName != "" {
		options.TLSConfig = withServerName(options.TLSConfig, n.tlsName)
	}
	onDiscovery := options.DiscoveredServersCB
	options.DiscoveredServersCB = func(conn *nats.Conn) {
		c.peers.Store(peersOf(conn))
		if onDiscovery != nil {
			onDiscovery(conn)
		}
	}
	options.LameDuckModeHandler = func(*nats.Conn) { signal(c.draining) }
	options.DisconnectedErrCB = func(*nats.Conn, error) { signal(c.lost) }
	options.ClosedCB = func(*nats.Conn) { signal(c.lost) }
	// With nats.NoReconnect, a disconnect would discard the messages that have arrived. nats.go waits forever instead.
	options.ReconnectToServerCB = func(pool []nats.Server, _ nats.ServerInfo) (*nats.Server, time.Duration) {
		return &pool[0], math.MaxInt64
	}

	conn, err := options.Connect()
	a.isOver.Store(true)
	isAborted := a.socket != nil && !a.socket.detach()
	if err != nil {
		return nil, err
	}
	if isAborted {
		conn.Close()
		return nil, a.ctx.Err()
	}
	c.Conn, c.socket = conn, a.socket
	c.pingInterval, c.pingsMax = conn.Opts.PingInterval, cmp.Or(a.options.MaxPingsOut, nats.DefaultMaxPingOut)
	c.peers.CompareAndSwap(nil, peersOf(conn))
	if a.socket != nil {
		hasLeader, usesRaft := leaderIn(a.socket.greeting)
		c.usesRaft = usesRaft
		c.setLeader(hasLeader || !usesRaft)
	}
	return c, nil
}

func withServerName(config *tls.Config, name string) *tls.Config {
	if config == nil {
		return &tls.Config{ServerName: name}
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName = name
	}
	return config
}

// Dial implements nats.CustomDialer.
func (a *attempt) Dial(network, address string) (net.Conn, error) {
	if a.socket != nil && !a.mayMoveOn {
		// nats.go reports only its last error, so this one must repeat the cause.
		return nil, a.socket.failure
	}
	conn, err := a.dialHost(network, address)
	if err != nil {
		return nil, err
	}
	a.socket = &socket{Conn: conn, attempt: a, failure: errors.New("the login has failed")}
	a.socket.detach = context.AfterFunc(a.ctx, func() { conn.Close() })
	return a.socket, nil
}

func (a *attempt) dialTCP(network, address string) (net.Conn, error) {
	if a.options.CustomDialer != nil {
		return a.options.CustomDialer.Dial(network, address)
	}
	dialer := net.Dialer{Timeout: a.options.Timeout}
	if a.options.Dialer != nil {
		dialer = *a.options.Dialer
	}
	if a.options.AllowMultipathTCP != nil {
		dialer.SetMultipathTCP(*a.options.AllowMultipathTCP)
	}
	return dialer.DialContext(a.ctx, network, address)
}

// SkipTLSHandshake tells nats.go whether the application's dialer takes care of TLS.
func (a *attempt) SkipTLSHandshake() bool {
	dialer, ok := a.options.CustomDialer.(interface{ SkipTLSHandshake() bool })
	return ok && dialer.SkipTLSHandshake()
}

func (s *socket) Read(buffer []byte) (int, error) {
	s.isReading.Store(true)
	n, err := s.Conn.Read(buffer)
	s.isReading.Store(false)
	if n > 0 {
		s.noteInput()
	}
	if s.attempt.isOver.Load() {
		return n, err
	}
	if n > 0 && !s.isGreeted {
		s.isGreeted = true
		// An error means that the socket is closed, which the next read reports.
		_ = s.SetDeadline(time.Now().Add(max(loginTimeout, s.attempt.options.Timeout)))
		s.attempt.onGreeting()
	}
	if len(s.greeting) < greetingBytesMax && !bytes.Contains(s.greeting, []byte("\n")) {
		s.greeting = append(s.greeting, buffer[:n]...)
	}
	if _, text, isError := bytes.Cut(buffer[:n], []byte("-ERR ")); isError {
		s.failure = errorOfNode(text)
	} else if err != nil {
		s.failure = err
	}
	return n, err
}

// errorOfNode converts the text of an -ERR line.
func errorOfNode(text []byte) error {
	text = bytes.Trim(text, "'\r\n")
	if bytes.HasPrefix(bytes.ToLower(text), []byte(nats.AUTHORIZATION_ERR)) {
		return nats.ErrAuthorization
	}
	return fmt.Errorf("nats: %s", text)
}
