// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/http"
	"testing"
	"time"
)

func TestTheOldestUnprotectedConnectionIsClosed(t *testing.T) {
	all, added := newConnections(2), []*connection{}
	add := func() *connection {
		_, accepted := socketPair(t)
		added = append(added, all.add(t.Context(), accepted).Value(connectionKey{}).(*connection))
		return added[len(added)-1]
	}
	// closed returns the letters of the closed connections.
	closed := func() (letters string) {
		for i, c := range added {
			if c.conn.SetDeadline(time.Time{}) != nil {
				letters += string(rune('a' + i))
			}
		}
		return letters
	}
	a := add()
	a.protect()
	a.protect()
	b := add()
	c := add()
	expectEqual(t, "an idle connection makes space", closed(), "b")

	// A request may have been on its way when its connection was closed.
	b.protect()
	b.unprotect()
	c.protect()
	a.unprotect()
	add()
	expectEqual(t, "protected connections stay", closed(), "bd")

	c.unprotect()
	a.unprotect()
	add()
	expectEqual(t, "the time since the last request counts", closed(), "bcd")

	for _, each := range added {
		all.onState(each.conn, http.StateClosed)
	}
	expectEqual(t, "the remaining connections", len(all.open)+all.unprotected.Len(), 0)
}
