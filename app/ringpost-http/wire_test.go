// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"
)

func expectEqual(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v instead of %+v", what, got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestHeadsSurviveTheRoundTrip(t *testing.T) {
	header := http.Header{"Set-Cookie": {"b=2", "a=1"}, "Empty": {""}, "Odd": {"a: b\t\xff"}}
	request := &requestHead{group: 255, method: "PROPFIND", target: "//a%2F?b=%zz", header: header}
	body := []byte("\r\n\r\nA: b\r\n\x00")
	gotRequest, gotBody, err := decodeRequest(append(request.encode(), body...))
	must(t, err)
	expectEqual(t, "the request", gotRequest, request)
	expectEqual(t, "the body", gotBody, body)

	response := &responseHead{status: 599, waited: time.Hour, worker: "gpu3:4711", header: header}
	gotResponse, err := decodeResponseHead(response.encode()[1:])
	must(t, err)
	expectEqual(t, "the response", gotResponse, response)
}

var malformedRequests = []string{"", "{}", "RPHTTP/2 1 GET /\r\n\r\n", "RPHTTP/1 1 GET\r\n\r\n", "RPHTTP/1 -1 GET /\r\n\r\n",
	"RPHTTP/1 256 GET /\r\n\r\n", "RPHTTP/1 1  /\r\n\r\n", "RPHTTP/1 1 G\nT /\r\n\r\n", "RPHTTP/1 1 GET /\r\n",
	"RPHTTP/1 1 GET /\r\nA:b\r\n\r\n", "RPHTTP/1 1 GET /\r\nA b: c\r\n\r\n", "RPHTTP/1 1 GET /\r\nA: b\nC: d\r\n\r\n"}

func TestMalformedHeadsAreRefused(t *testing.T) {
	for _, data := range malformedRequests {
		_, _, err := decodeRequest([]byte(data))
		expectEqual(t, data, err, errFormat)
	}
	for _, words := range []string{"199 0 w", "1000 0 w", "OK 0 w", "200 -1 w", "200 0"} {
		_, err := decodeResponseHead([]byte("RPHTTP/1 " + words + "\r\n\r\n"))
		expectEqual(t, words, err, errFormat)
	}
}

func TestHopByHopFieldsAreRemoved(t *testing.T) {
	header := http.Header{"Connection": {"close, x-a", "\tX-B,"}, "X-A": {"1"}, "X-B": {"2"}, "X-C": {"3"}, "Te": {"trailers"}}
	removeHopByHop(header)
	expectEqual(t, "the header", header, http.Header{"X-C": {"3"}})
}

// FuzzJobData checks that any data of a job becomes at most one request, which names the relay's own server.
func FuzzJobData(f *testing.F) {
	for _, data := range malformedRequests {
		f.Add([]byte(data))
	}
	for _, rest := range []string{"/\r\n", "//other/a%2f?b\r\n", "/{a}%2f\r\n", "http://other/\r\n", "/ HTTP/1.1\nHost:other\r\n", "/?\nA:b\r\n",
		"/\r\nhost: other\r\ncontent-length: 1\r\n", "/\r\nTransfer-Encoding: chunked\r\nTrailer: A\r\n"} {
		f.Add([]byte("RPHTTP/1 1 POST " + rest + "\r\n0\r\n\r\nGET / HTTP/1.1\r\n\r\n"))
	}
	own := newServer(&url.URL{Scheme: "http", Host: "own:1"})
	f.Fuzz(func(t *testing.T, data []byte) {
		head, body, err := decodeRequest(data)
		if err != nil {
			return
		}
		request, err := own.newRequest(head, body)
		var written bytes.Buffer
		if err != nil || request.Write(&written) != nil {
			return
		}
		reader := bufio.NewReader(&written)
		received, err := http.ReadRequest(reader)
		must(t, err)
		receivedBody, err := io.ReadAll(received.Body)
		must(t, err)
		rest, _ := io.ReadAll(reader)
		expectEqual(t, "the request", []string{received.Method, received.Host, received.URL.Host, string(receivedBody), string(rest)},
			[]string{head.method, "own:1", "", string(body), ""})
		// After two slashes, net/http escapes the characters that a URL may not have.
		if !strings.HasPrefix(head.target, "//") {
			expectEqual(t, "the target", received.RequestURI, head.target)
		}
	})
}

// FuzzResponseHead checks that whatever a worker sends is refused, or is a head that survives the round trip.
func FuzzResponseHead(f *testing.F) {
	f.Add([]byte("RPHTTP/1 200 7 w\r\na: b\r\nA: \r\n\r\n"))
	f.Add([]byte("RPHTTP/1 +200 07 a b\r\n\r\nmore"))
	f.Fuzz(func(t *testing.T, data []byte) {
		head, err := decodeResponseHead(data)
		if err != nil {
			return
		}
		again, err := decodeResponseHead(head.encode()[1:])
		must(t, err)
		expectEqual(t, "the head", again, head)
	})
}
