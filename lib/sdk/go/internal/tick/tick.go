// SPDX-License-Identifier: Apache-2.0

// Package tick lets the periodic work of a process share its wake-ups, which cost more than most of that work.
//
// The ticks count from the start of the process, so that the processes of a fleet do not act in step.
package tick

import "time"

var origin = time.Now()

// Until returns the time until the multiple of an interval that is nearest to one interval from now.
func Until(interval time.Duration) time.Duration {
	elapsed := time.Since(origin)
	return (elapsed + interval).Round(interval) - elapsed
}

// Every is like time.Tick, but first waits for a multiple of the interval.
func Every(interval time.Duration) <-chan time.Time {
	time.Sleep(Until(interval))
	return time.Tick(interval)
}
