// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func newRelayedResponse() *relayedResponse {
	writer := httptest.NewRecorder()
	request := httptest.NewRequest(http.MethodGet, "/", nil)
	return &relayedResponse{exchange: &exchange{writer: writer, controller: http.NewResponseController(writer), request: request}}
}

func headChunk(fields string) []byte { return []byte("HRPHTTP/1 200 0 w\r\n" + fields + "\r\n") }

func TestAResponseHasOneLength(t *testing.T) {
	for fields, want := range map[string]string{
		"Content-Length: 2\r\nContent-Length: 9\r\n": "2",
		"Content-Length: +2\r\n":                     "",
		"Content-Length: -2\r\n":                     "",
	} {
		r := newRelayedResponse()
		must(t, r.add(headChunk(fields)))
		expectEqual(t, fields, strings.Join(r.writer.Header()["Content-Length"], ","), want)
	}
}

func TestTheFieldsOfAWorkerAreBounded(t *testing.T) {
	r := newRelayedResponse()
	huge := headChunk(strings.Repeat("a: \r\n", fieldBytesMax))
	expectEqual(t, "a huge head is refused", r.add(huge) != nil, true)
	must(t, r.add(headChunk("")))
	trailers := []byte("Ta: b\r\n\r\n")
	must(t, r.add(trailers))
	expectEqual(t, "further trailers are refused", r.add(trailers) != nil, true)
}
