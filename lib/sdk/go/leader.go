// SPDX-License-Identifier: Apache-2.0

// This file leaves a node that has no Raft leader. proto/sessions.md, "Nodes without a leader", has the rules.
//
// Such a node cannot know whether it is cut off or the majority is down, but a client that reaches the other nodes can.
// A probe only reads a node's greeting, so a probe costs the node no TLS and no login.

package ringpost

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"math/rand/v2"
	"time"
)

const (
	// An ordinary election ends within the first pause before a probe. A random part of up to half of a pause is left out.
	firstProbePause = 3 * time.Second
	probePause      = 6 * time.Second
	// probeTimeout is the time for the greeting at one IP address.
	probeTimeout = 2 * time.Second
	// probeStagger is the delay between the probes of two nodes. Usually the first probe ends the search.
	probeStagger = 250 * time.Millisecond
	// detourTimeout is how long a new connection to a node without a leader waits for the probes of the other nodes.
	detourTimeout = 2 * time.Second
	// After an election, the client's node may report the leader electionSkew later than another node.
	electionSkew     = time.Second
	greetingBytesMax = 64 << 10

	// nats.go hides the unknown members of INFO, so the client asks for the same information as an event.
	leaderCommand     = commandPrefix + "0.leader"
	leaderEventPrefix = eventPrefix + "0.leader."
)

// leaderIn returns whether a greeting reports a leader, and whether the node is in Raft mode at all.
func leaderIn(greeting []byte) (hasLeader, usesRaft bool) {
	var info struct {
		Leader *bool `json:"ringpost_leader"`
	}
	line, _, _ := bytes.Cut(greeting, []byte("\n"))
	if json.Unmarshal(bytes.TrimPrefix(line, []byte("INFO ")), &info) != nil || info.Leader == nil {
		return false, false
	}
	return *info.Leader, true
}

// setLeader records what the node has reported.
func (c *connection) setLeader(hasLeader bool) {
	c.isLeaderless.Store(!hasLeader)
	if !hasLeader {
		signal(c.leaderLost)
	}
}

// preferLeader returns a new connection, unless only another node has a leader. A connection to that node then replaces it.
// The receiver is a copy, as in dialBetter.
func (d dialer) preferLeader(ctx context.Context, conn *connection) *connection {
	if !conn.isLeaderless.Load() {
		return conn
	}
	limited, cancel := context.WithTimeout(ctx, detourTimeout)
	defer cancel()
	target, isFound := d.findLeader(limited, conn)
	if !isFound {
		return conn
	}
	better := d.connectWithLeader(ctx, target)
	if better == nil {
		return conn
	}
	conn.Close()
	return better
}

// dialBetter waits until the current node has no leader although another node has one, and connects to that node.
// The result is nil if ctx has ended. The receiver is a copy, because the method runs beside the dialer's goroutine.
func (d dialer) dialBetter(ctx context.Context, current *connection) *connection {
	pause := firstProbePause
	for {
		for !current.isLeaderless.Load() {
			pause = firstProbePause
			select {
			case <-current.leaderLost:
			case <-ctx.Done():
				return nil
			}
		}
		if !sleep(ctx, pause-rand.N(pause/2)) {
			return nil
		}
		pause = probePause
		if better := d.tryToLeave(ctx, current); better != nil {
			return better
		}
	}
}

// tryToLeave makes one search for a leader, and returns nil if the client should stay for now.
func (d *dialer) tryToLeave(ctx context.Context, current *connection) *connection {
	if !current.isLeaderless.Load() {
		return nil
	}
	target, isFound := d.findLeader(ctx, current)
	if !isFound {
		return nil
	}
	if !sleep(ctx, electionSkew) || !current.isLeaderless.Load() {
		return nil
	}
	return d.connectWithLeader(ctx, target)
}

// connectWithLeader makes one attempt to connect, and returns nil unless the node still has a leader.
func (d *dialer) connectWithLeader(ctx context.Context, n node) *connection {
	a := &attempt{ctx: ctx, options: d.options, onGreeting: func() {}}
	conn, err := a.connect(n)
	if err != nil {
		slog.Debug("ringpost: cannot move to another node", "node", n.url.Host, "error", err)
		return nil
	}
	if conn.isLeaderless.Load() {
		conn.Close()
		return nil
	}
	return conn
}

// findLeader returns the first node that reports a leader. The current address gets the last probe, because that address
// may belong to a load balancer.
func (d *dialer) findLeader(ctx context.Context, current *connection) (node, bool) {
	d.learn(current)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := d.nodes()
	prober := &attempt{ctx: ctx, options: d.options}
	results := make(chan *node, len(nodes))
	for i, n := range nodes {
		go func() {
			if sleep(ctx, time.Duration(i)*probeStagger) && prober.reportsLeader(n) {
				results <- &n
			} else {
				results <- nil
			}
		}()
	}
	for range nodes {
		select {
		case n := <-results:
			if n != nil {
				return *n, true
			}
		case <-ctx.Done():
			return node{}, false
		}
	}
	return node{}, false
}

// reportsLeader probes a node.
func (a *attempt) reportsLeader(n node) bool {
	greeting, err := a.readGreeting(n.url.Host)
	if err != nil {
		return false
	}
	hasLeader, _ := leaderIn(greeting)
	return hasLeader
}

func (a *attempt) readGreeting(address string) ([]byte, error) {
	conn, err := a.dialHost("tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	// An error means that the socket is closed, which the read reports.
	_ = conn.SetDeadline(time.Now().Add(probeTimeout))
	return bufio.NewReader(io.LimitReader(conn, greetingBytesMax)).ReadBytes('\n')
}
