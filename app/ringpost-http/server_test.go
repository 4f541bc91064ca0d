// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net"
	"net/http"
	"net/url"
	"testing"
	"time"
)

func TestAnAbandonedRequestEndsAtTheLimit(t *testing.T) {
	hung, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer hung.Close()
	s := newServer(&url.URL{Scheme: "http", Host: hung.Addr().String()})
	request, err := s.newRequest(&requestHead{method: http.MethodGet, target: "/", header: http.Header{}}, nil)
	must(t, err)
	conn, err := s.connect(t.Context(), false)
	must(t, err)
	const limit = 50 * time.Millisecond
	began := time.Now()
	conn.abandon(false)
	go conn.closeWhenReleased(limit)
	_, err = conn.send(request)
	expectEqual(t, "the request fails", err != nil, true)
	expectEqual(t, "the limit has passed", time.Since(began) >= limit, true)
}
