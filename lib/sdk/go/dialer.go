// SPDX-License-Identifier: Apache-2.0

// This file finds a node that accepts a connection. proto/sessions.md, "Reconnecting", has the rules.
//
// A client cannot tell a busy node from one that has frozen. So the dialer does not choose between waiting and leaving:
// the dialer keeps a slow attempt, and tries the next node beside it. Each node has one goroutine with its own backoff,
// and the first login wins.

package ringpost

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// The next node is tried when an attempt has failed, or after one of these times.
const (
	staggerBeforeGreeting = 250 * time.Millisecond
	// This time is longer, because a second login adds to the load of a busy cluster.
	staggerAfterGreeting = 2 * time.Second
)

// A node is an address at which the client can connect.
type node struct {
	url url.URL
	// tlsName is the name that the certificate must have, if the cluster has announced the node by its IP address.
	tlsName string
}

// A retryPolicy learns of each failed attempt, and returns whether to try that node again. The calls do not overlap.
type retryPolicy func(err error, haveAllFailed bool) bool

// A dialer has the addresses of the nodes and the options of nats.go. One goroutine at a time uses a dialer.
type dialer struct {
	options    *nats.Options
	configured []node
	announced  []node
	previous   string // the address of the last connection
}

func newDialer(configured []node, options *nats.Options) *dialer {
	// As in nats.go, one tls:// URL requires TLS of all nodes.
	if slices.ContainsFunc(configured, func(n node) bool { return n.url.Scheme == "tls" }) {
		options.Secure = true
	}
	return &dialer{options: options, configured: configured}
}

// learn takes over what a connection has found out about the cluster.
func (d *dialer) learn(conn *connection) {
	// nats.go reports only the nodes that are added, and not those that are removed.
	conn.peers.Store(peersOf(conn.Conn))
	d.recall(conn)
}

// recall works as learn, but does not wait for a write that is blocked, and may keep nodes that have been removed.
func (d *dialer) recall(conn *connection) {
	d.previous = conn.node.url.Host
	// The application expects this callback only for the first connection. An aborted attempt may still read the options.
	options := *d.options
	options.ConnectedCB = nil
	d.options = &options

	known := conn.peers.Load()
	// The connection may have ended before the node has announced its peers.
	if len(known.servers) == 0 {
		return
	}
	d.announced = []node{conn.node}
	hasTLS := d.options.Secure || known.requiresTLS
	for _, server := range known.servers {
		if address, err := url.Parse(server); err == nil {
			d.announced = append(d.announced, conn.node.peerAt(address, hasTLS))
		}
	}
	d.announced = slices.DeleteFunc(d.announced, d.isConfigured)
}

func (d *dialer) isConfigured(n node) bool {
	return slices.ContainsFunc(d.configured, func(other node) bool { return other.url.Host == n.url.Host })
}

// peerAt returns a node that n has announced. The peer inherits the login in n's URL, and the name of n's certificate.
func (n node) peerAt(address *url.URL, hasTLS bool) node {
	peer := node{url: n.url}
	peer.url.Host = address.Host
	if !hasTLS || !isIP(address.Hostname()) {
		return peer
	}
	peer.tlsName = n.tlsName
	if !isIP(n.url.Hostname()) {
		peer.tlsName = n.url.Hostname()
	}
	return peer
}

func isIP(host string) bool { return net.ParseIP(host) != nil }

// nodes returns the nodes in the order in which to try them. The node of the previous connection is the last.
func (d *dialer) nodes() []node {
	nodes := slices.Concat(d.configured, d.announced)
	if !d.options.NoRandomize {
		rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	}
	if i := slices.IndexFunc(nodes, func(n node) bool { return n.url.Host == d.previous }); i >= 0 {
		nodes = slices.Concat(nodes[:i], nodes[i+1:], nodes[i:i+1])
	}
	return nodes
}

// A search is one call of dial, as its goroutines see it.
type search struct {
	ctx       context.Context // ends when dial returns
	options   *nats.Options
	nodes     []node
	startedAt time.Time
	found     chan *connection
	failures  chan failure
}

// A failure is a failed attempt. The node's goroutine waits for the decision in `retry`.
type failure struct {
	err     error
	isFirst bool // of this node
	retry   chan<- bool
}

// dial returns the first connection that logs in, unless only another node has a leader. dial fails when ctx ends, or when
// `retries` has given up every node.
func (d *dialer) dial(ctx context.Context, retries retryPolicy) (*connection, error) {
	conn, err := d.dialAny(ctx, retries)
	if err != nil {
		return nil, err
	}
	return d.preferLeader(ctx, conn), nil
}

func (d *dialer) dialAny(ctx context.Context, retries retryPolicy) (*connection, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &search{ctx: ctx, options: d.options, nodes: d.nodes(), startedAt: time.Now(),
		found: make(chan *connection), failures: make(chan failure)}
	go s.tryNode(0)

	var cause error
	for failed, givenUp := 0, 0; givenUp < len(s.nodes); {
		select {
		case conn := <-s.found:
			return conn, nil
		case <-ctx.Done():
			return nil, cmp.Or(cause, nats.ErrNoServers)
		case f := <-s.failures:
			if f.isFirst {
				failed++
			}
			// A refused login tells the user more than the failure of another node does.
			if !isPermanent(cause) {
				cause = f.err
			}
			retry := retries(f.err, failed == len(s.nodes))
			if !retry {
				givenUp++
			}
			f.retry <- retry
		}
	}
	return nil, cause
}

// tryNode makes the attempts at one node, and starts the goroutine of the next node.
func (s *search) tryNode(index int) {
	startNext := sync.OnceFunc(func() {
		if index+1 < len(s.nodes) && s.ctx.Err() == nil {
			go s.tryNode(index + 1)
		}
	})
	stagger := time.AfterFunc(staggerBeforeGreeting, startNext)
	defer stagger.Stop()

	var pauses backoff
	for count := 1; ; count++ {
		a := &attempt{ctx: s.ctx, options: s.options, mayMoveOn: len(s.nodes) == 1,
			onGreeting: func() { stagger.Reset(staggerAfterGreeting) }}
		conn, err := a.connect(s.nodes[index])
		if err == nil {
			offer(s.ctx, s.found, conn)
			return
		}
		// The error of an interrupted attempt would hide why the earlier attempts have failed.
		if hasEnded(s.ctx) {
			return
		}
		startNext()
		if !s.mayRetry(err, count == 1) {
			return
		}
		if !sleep(s.ctx, s.pause(&pauses, count)) {
			return
		}
	}
}

// hasEnded reports whether ctx is done or past its deadline, which a dial can notice before ctx does.
func hasEnded(ctx context.Context) bool {
	deadline, hasDeadline := ctx.Deadline()
	return ctx.Err() != nil || hasDeadline && !time.Now().Before(deadline)
}

// offer passes a connection on, or closes the connection if ctx ends first.
func offer(ctx context.Context, receiver chan<- *connection, conn *connection) {
	select {
	case receiver <- conn:
	case <-ctx.Done():
		conn.Close()
	}
}

// mayRetry reports a failure to dial, and returns the decision.
func (s *search) mayRetry(err error, isFirst bool) bool {
	// The end of the search has caused this failure.
	if s.ctx.Err() != nil {
		return false
	}
	retry := make(chan bool, 1)
	select {
	case s.failures <- failure{err, isFirst, retry}:
		return <-retry
	case <-s.ctx.Done():
		return false
	}
}

// pause returns the time to wait after a node's attempt number `count`. The application's options replace the backoff.
func (s *search) pause(pauses *backoff, count int) time.Duration {
	o := s.options
	switch {
	case o.CustomReconnectDelayCB != nil:
		return o.CustomReconnectDelayCB(count)
	case o.ReconnectWait <= 0:
		return pauses.next(time.Since(s.startedAt))
	case o.Secure:
		return o.ReconnectWait + rand.N(max(o.ReconnectJitterTLS, 1))
	default:
		return o.ReconnectWait + rand.N(max(o.ReconnectJitter, 1))
	}
}
