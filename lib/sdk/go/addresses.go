// SPDX-License-Identifier: Apache-2.0

// This file connects to a name that has several IP addresses.
//
// nats.go tries the addresses one after the other, so a few dead ones would use up the time to resume. Here the addresses
// compete as the nodes do, and the first greeting wins.

package ringpost

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"time"

	"github.com/nats-io/nats.go"
)

// A greetedConn is a connection whose first input has already been read.
type greetedConn struct {
	net.Conn
	unread []byte
}

func (c *greetedConn) Read(buffer []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(buffer)
	}
	n := copy(buffer, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// dialHost connects to one IP address of a host, and fails when every address has failed.
func (a *attempt) dialHost(network, hostPort string) (net.Conn, error) {
	addresses := a.lookUp(hostPort)
	if len(addresses) == 1 {
		return a.dialTCP(network, addresses[0])
	}
	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()
	found, failures := make(chan net.Conn), make(chan error, len(addresses))
	nextTurn := time.NewTimer(0)
	defer nextTurn.Stop()
	for started, failed := 0, 0; ; {
		select {
		case conn := <-found:
			return conn, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case err := <-failures:
			failed++
			if failed == len(addresses) {
				return nil, err
			}
			nextTurn.Reset(0)
		case <-nextTurn.C:
			if started < len(addresses) {
				go a.tryAddress(ctx, network, addresses[started], found, failures)
				started++
				nextTurn.Reset(staggerBeforeGreeting)
			}
		}
	}
}

// lookUp returns the addresses to dial. As in nats.go, only the resolver's own timeouts bound the lookup, and a name that
// the resolver does not know is left to the application's dialer.
func (a *attempt) lookUp(hostPort string) []string {
	host, port, err := net.SplitHostPort(hostPort)
	if err != nil || a.options.SkipHostLookup {
		return []string{hostPort}
	}
	addresses, _ := net.DefaultResolver.LookupHost(a.ctx, host)
	if len(addresses) == 0 {
		return []string{hostPort}
	}
	for i, ip := range addresses {
		addresses[i] = net.JoinHostPort(ip, port)
	}
	if !a.options.NoRandomize {
		rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	}
	return addresses
}

// tryAddress dials until ctx ends, so that a node that restarts need not wait for the timeout of a dead address. Only the
// first failure is reported.
func (a *attempt) tryAddress(ctx context.Context, network, address string, found chan<- net.Conn, failures chan<- error) {
	var pauses backoff
	for isFirst := true; ; isFirst = false {
		conn, err := a.dialGreeted(ctx, network, address)
		if err == nil {
			select {
			case found <- conn:
			case <-ctx.Done():
				conn.Close()
			}
			return
		}
		if isFirst {
			failures <- err
		}
		if !sleep(ctx, pauses.next(0)) {
			return
		}
	}
}

// dialGreeted returns a connection on which the node has spoken, because the kernel of a frozen node still accepts connections.
func (a *attempt) dialGreeted(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := a.dialTCP(network, address)
	if err != nil || a.options.TLSHandshakeFirst {
		return conn, err
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(a.options.Timeout, nats.DefaultTimeout))
	defer cancel()
	keepOpen := context.AfterFunc(ctx, func() { conn.Close() })
	input := make([]byte, 4096)
	n, err := conn.Read(input)
	if !keepOpen() {
		return nil, nats.ErrTimeout
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return &greetedConn{conn, input[:n]}, nil
}
