// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestTheOldestUnprotectedConnectionIsClosed(t *testing.T) {
	all, added := &connections{limit: 2}, []*connection{}
	add := func() *connection {
		_, accepted := socketPair(t)
		added = append(added, all.add(accepted))
		return added[len(added)-1]
	}
	// closed returns the letters of the closed connections.
	closed := func() (letters string) {
		for i, c := range added {
			if c.SetDeadline(time.Time{}) != nil {
				letters += string(rune('a' + i))
			}
		}
		return letters
	}
	a := add()
	a.protect()
	b := add()
	c := add()
	expectEqual(t, "an idle connection makes space", closed(), "b")

	// A request may have been on its way when its connection was closed.
	b.protect()
	b.unprotect()
	c.protect()
	add()
	expectEqual(t, "protected connections stay", closed(), "bd")

	c.unprotect()
	a.unprotect()
	add()
	expectEqual(t, "the time since the last request counts", closed(), "bcd")

	for _, each := range added {
		each.onState(http.StateClosed)
	}
	expectEqual(t, "the remaining connections", all.count+all.unprotected.Len(), 0)
}

func TestAHeadWithManyLinesEndsBeforeItIsComplete(t *testing.T) {
	client, accepted := socketPair(t)
	c := (&connections{limit: 1}).add(accepted)
	// receive passes some lines through the connection.
	receive := func(count int) error {
		lines := []byte(strings.Repeat("a:\n", count))
		_, err := client.Write(lines)
		must(t, err)
		_, err = io.ReadFull(c, lines)
		return err
	}
	for range 2 {
		must(t, receive(fieldsMax))
		c.onState(http.StateActive)
		must(t, receive(2*fieldsMax))
		must(t, receive(1))
		c.onState(http.StateIdle)
	}
	must(t, receive(fieldsMax+2))
	_, err := c.Read(make([]byte, 1))
	expectEqual(t, "the read fails", err != nil, true)
	response, _ := io.ReadAll(client)
	expectEqual(t, "the status", string(response[:len("HTTP/1.1 431")]), "HTTP/1.1 431")
}
