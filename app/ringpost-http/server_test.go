// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"syscall"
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

func TestOnlyACompleteResponseOnLoopbackEndsWithoutAReset(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	s := newServer(&url.URL{Scheme: "http", Host: listener.Addr().String()})
	request, err := s.newRequest(&requestHead{method: http.MethodGet, target: "/", header: http.Header{}}, nil)
	must(t, err)
	isReset := func(isRemote, readsBody bool) bool {
		conn, err := s.connect(t.Context(), false)
		must(t, err)
		if isRemote {
			conn.line.isLoopback = false
		}
		peer, err := listener.Accept()
		must(t, err)
		defer peer.Close()
		_, err = io.WriteString(peer, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
		must(t, err)
		response, err := conn.send(request)
		must(t, err)
		if readsBody {
			_, err = io.ReadAll(response.Body)
			must(t, err)
		}
		conn.Close()
		_, err = io.ReadAll(peer)
		return errors.Is(err, syscall.ECONNRESET)
	}
	expectEqual(t, "a reset on loopback", isReset(false, true), false)
	expectEqual(t, "a reset after an unread body", isReset(false, false), true)
	expectEqual(t, "a reset to another host", isReset(true, true), true)
}

func TestOnlyABodyWithARequestLineAsksForAClose(t *testing.T) {
	s := newServer(&url.URL{Scheme: "http", Host: "localhost"})
	for body, want := range map[string]bool{
		"": false, "GETTING late": false, `{"prompt": "GET / HTTP/1.1\r\n\r\n", "or": "HTTP/1.1"}` + "\n": false,
		"PUT / HTTP/1.1\r\n\r\n": true, "{}\nPUT / HTTP/1.1 \xa0\nA: b": true, "PUT / HTTP/1.1": true, "\r\nGET /admin": true,
	} {
		request, err := s.newRequest(&requestHead{method: http.MethodPost, target: "/", header: http.Header{}}, []byte(body))
		must(t, err)
		expectEqual(t, body, request.Close, want)
	}
}
