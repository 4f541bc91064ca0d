// SPDX-License-Identifier: Apache-2.0

// This file has the pauses between attempts. proto/sessions.md, "Reconnecting", has the rule for connections.

package ringpost

import (
	"math/rand/v2"
	"time"
)

const (
	firstPause = 20 * time.Millisecond
	// resumeTime is the default of queues.resume_ms. For this long, a pause is at most resumePauseMax.
	resumeTime     = 5 * time.Second
	resumePauseMax = 500 * time.Millisecond
	pauseMax       = 2 * time.Second
)

// A backoff doubles the pause after each failure. The zero value is ready for use.
type backoff struct {
	ceiling time.Duration
}

// next returns the next pause of an outage that has lasted for some time. The pause is random, so that the clients of a
// restarted node do not return in waves.
func (b *backoff) next(outage time.Duration) time.Duration {
	limit := pauseMax
	if outage < resumeTime {
		limit = resumePauseMax
	}
	b.ceiling = min(max(2*b.ceiling, firstPause), limit)
	return withJitter(b.ceiling)
}

// withJitter leaves out a random part of up to half of a pause.
func withJitter(pause time.Duration) time.Duration { return pause - rand.N(pause/2) }
