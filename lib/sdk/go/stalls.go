// SPDX-License-Identifier: Apache-2.0

// This file decides which jobs may have ended while they waited in the socket of a stalled worker.
//
// A job's event has the time that was left when the node wrote the event. If the process or the network has stalled, the
// job may be long over, and its revocation may lie further back in the socket. After such a stall, a worker therefore asks
// the node about each job before the handler starts. The first positive answer shows that the worker has read everything
// from the time of the stall.

package ringpost

import "time"

const (
	// awakeInterval is how often an idle worker records a sign of life.
	awakeInterval = 200 * time.Millisecond
	// A longer gap than stallMin between two signs of life is a stall.
	stallMin = awakeInterval + 300*time.Millisecond
	// postponeInterval keeps a flood of jobs from changing the ticker each time.
	postponeInterval = 10 * time.Millisecond
)

// stalls numbers the stalls of a worker from 1 on.
type stalls struct {
	awakeAt         time.Time
	latest, cleared uint64

	ticker      *time.Ticker
	postponedAt time.Time
}

// noteJob records a job as a sign of life. A tick costs as much as a job, so a worker that gets jobs postpones its ticks.
func (s *stalls) noteJob(now time.Time) {
	s.noteAwake(now)
	if now.Sub(s.postponedAt) > postponeInterval {
		s.postponedAt = now
		s.ticker.Reset(awakeInterval)
	}
}

// noteAwake records a sign of life.
func (s *stalls) noteAwake(now time.Time) {
	if now.Sub(s.awakeAt) > stallMin {
		s.latest++
	}
	s.awakeAt = now
}

// noteSilence records a silence of the node, during which jobs may wait in the network.
func (s *stalls) noteSilence() { s.latest++ }

// pending returns the number of the stall that may have delayed the current event, or 0.
func (s *stalls) pending() uint64 {
	if s.latest > s.cleared {
		return s.latest
	}
	return 0
}

// clear records that the node has answered a question that was sent after this stall.
func (s *stalls) clear(number uint64) { s.cleared = max(s.cleared, number) }

// watchStalls records signs of life until the worker has stopped.
func (w *worker) watchStalls() {
	for {
		select {
		case <-w.done:
			return
		case <-w.stalls.ticker.C:
		}
		w.client.mu.Lock()
		w.stalls.noteAwake(time.Now())
		w.client.mu.Unlock()
	}
}
