// SPDX-License-Identifier: Apache-2.0

package main

import (
	"testing"
	"time"
)

func TestThreadsFollowTheLoad(t *testing.T) {
	const limit = 8
	for busyCPUs, wanted := range map[float64]int{0: 1, 0.4: 1, 0.6: 2, 0.95: 2, 1.9: 4, 3.8: 8, 7: limit} {
		used := time.Duration(busyCPUs * float64(threadsInterval))
		if threads := threadsFor(used, limit); threads != wanted {
			t.Errorf("%v busy CPUs get %d threads instead of %d", busyCPUs, threads, wanted)
		}
	}
}
