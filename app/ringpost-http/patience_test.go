// SPDX-License-Identifier: Apache-2.0

package main

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDeparturesLimitTheWaitOfTheirGroupForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p patience
		for range departuresMax {
			expectEqual(t, "before the limit", p.isExhausted(1, time.Hour), false)
			p.noteDeparture(1, 3*time.Second, time.Millisecond)
		}
		expectEqual(t, "a long wait", p.isExhausted(1, 2*time.Second), true)
		expectEqual(t, "a short wait", p.isExhausted(1, time.Second), false)
		expectEqual(t, "another group", p.isExhausted(2, time.Hour), false)
		time.Sleep(time.Minute)
		expectEqual(t, "after the limit", p.isExhausted(1, time.Hour), false)
	})
}

func TestOtherDeparturesSetNoLimit(t *testing.T) {
	var p patience
	for range 100 {
		p.noteDeparture(1, 100*time.Millisecond, time.Millisecond)
		p.noteDeparture(1, time.Second, time.Minute)
		p.noteDeparture(1, 3*time.Second, time.Millisecond)
		p.noteStay(1)
	}
	expectEqual(t, "the limit", p.isExhausted(1, time.Hour), false)
}
