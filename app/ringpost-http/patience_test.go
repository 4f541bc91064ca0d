// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func announcing(group groupDigest, timeout string) clientClass {
	return classOf(&requestHead{group: group, header: http.Header{"X-Stainless-Read-Timeout": {timeout}}})
}

var hasty = announcing(1, "3.0")

func TestDeparturesLimitTheWaitOfTheirClassForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p patience
		for range departuresMax {
			expectEqual(t, "before the limit", p.isExhausted(hasty, 2*time.Second), false)
			p.noteDeparture(hasty, 3*time.Second, time.Millisecond)
		}
		expectEqual(t, "a long wait", p.isExhausted(hasty, 2*time.Second), true)
		expectEqual(t, "a short wait", p.isExhausted(hasty, time.Second), false)
		expectEqual(t, "another group", p.isExhausted(announcing(2, "3.0"), 2*time.Second), false)
		for _, timeout := range []string{"600", "", "NaN", "-1", "1e999"} {
			expectEqual(t, "the timeout "+timeout, p.isExhausted(announcing(1, timeout), 2*time.Second), false)
		}
		expectEqual(t, "a client that has outlasted the others", p.isExhausted(hasty, 4*time.Second), false)
		time.Sleep(time.Minute)
		expectEqual(t, "after the limit", p.isExhausted(hasty, 2*time.Second), false)
	})
}

func TestOtherDeparturesSetNoLimit(t *testing.T) {
	var p patience
	for range 100 {
		p.noteDeparture(hasty, 100*time.Millisecond, time.Millisecond)
		p.noteDeparture(hasty, time.Second, time.Minute)
		p.noteDeparture(hasty, 3*time.Second, time.Millisecond)
		p.noteStay(hasty)
	}
	expectEqual(t, "the limit", p.isExhausted(hasty, 2*time.Second), false)
}
