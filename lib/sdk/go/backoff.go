// SPDX-License-Identifier: Apache-2.0

// This file has the pauses between attempts to connect. docs/reference/nats-jobs.md, "Reconnecting", has the rule.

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
	return b.ceiling - rand.N(b.ceiling/2)
}
