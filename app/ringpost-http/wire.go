// SPDX-License-Identifier: Apache-2.0

// This file has the format in which an HTTP exchange travels as a job or a task.
//
// The job's data is the request. Its header fields are lines as in HTTP/1.1, and an empty line ends them:
//
//	RPHTTP/1 GROUP_DIGEST METHOD TARGET CRLF  FIELDS  BODY
//
// Each chunk of the job's response begins with a byte that tells its kind:
//
//	S WAITED_MS WORKER                             The request has left the queue. A quick response lacks this chunk.
//	H RPHTTP/1 STATUS WAITED_MS WORKER CRLF FIELDS The head of the response.
//	B BYTES                                        A piece of the body.
//	T FIELDS                                       The trailers.
//
// A task has the same data. Its result is not divided into chunks, and has the head, the trailers and the body:
//
//	H RPHTTP/1 STATUS 0 WORKER CRLF FIELDS  FIELDS  BODY
//
// The fields are not headers of the job, because a node reserves some names. Both sides validate what they decode, since
// any client of the queue can write these bytes.

package main

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
)

const formatName = "RPHTTP/1"

// timeoutHeader is the header of a task that has the time for one attempt, such as "10m0s".
const timeoutHeader = "timeout"

// idempotentHeader is the header of a task that may run again while a server still works on it. The value is "true".
const idempotentHeader = "idempotent"

// ceilingHeader is the header of a task whose limit on attempts may be lowered by its function. The value is "true".
const ceilingHeader = "attempts-ceiling"

// requestIDHeader is the header of a job or a task that has the id of the request in the front door's log.
const requestIDHeader = "request-id"

// These are the kinds of chunk.
const (
	chunkStarted  = 'S'
	chunkHead     = 'H'
	chunkBody     = 'B'
	chunkTrailers = 'T'
)

const (
	lineEnd   = "\r\n"
	statusMax = 999
)

var errFormat = errors.New("the data is not in the format of ringpost-http")

// hopByHop lists the fields that concern only one connection (RFC 9110, section 7.6.1).
var hopByHop = []string{"Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te",
	"Transfer-Encoding", "Upgrade"}

// removeHopByHop removes the standard hop-by-hop fields, and the fields that Connection names.
func removeHopByHop(header http.Header) {
	for _, list := range header["Connection"] {
		for name := range strings.SplitSeq(list, ",") {
			header.Del(textproto.TrimString(name))
		}
	}
	for _, name := range hopByHop {
		delete(header, name)
	}
}

type requestHead struct {
	group  groupDigest
	method string
	target string // the path and the query, as the client has written them
	header http.Header
}

// encode returns the beginning of a job's data. The body follows directly. The digest has a fixed width, so that
// all groups have the same limit on the body.
func (h *requestHead) encode() []byte {
	line := fmt.Appendf(nil, "%s %03d %s %s"+lineEnd, formatName, h.group, h.method, h.target)
	return appendFields(line, h.header)
}

// decodeRequest returns the head and the body of a job's data. The body refers to the data.
func decodeRequest(data []byte) (*requestHead, []byte, error) {
	words, header, body, err := decodeHead(data)
	if err != nil {
		return nil, nil, err
	}
	group, err := strconv.ParseUint(words[0], 10, 8)
	if err != nil {
		return nil, nil, errFormat
	}
	head := &requestHead{group: groupDigest(group), method: words[1], target: words[2], header: header}
	// A method has the same syntax as the name of a field.
	if !httpguts.ValidHeaderFieldName(head.method) {
		return nil, nil, errFormat
	}
	return head, body, nil
}

// encodeStart returns the chunk which tells that a request has left the queue.
func encodeStart(waited time.Duration, worker string) []byte {
	return fmt.Appendf(nil, "%c%d %s", chunkStarted, waited.Milliseconds(), worker)
}

// decodeStart decodes a chunk without its first byte.
func decodeStart(data []byte) (waited time.Duration, worker string, err error) {
	number, worker, hasWorker := strings.Cut(string(data), " ")
	waitedMs, err := strconv.ParseUint(number, 10, 32)
	if err != nil || !hasWorker {
		return 0, "", errFormat
	}
	return time.Duration(waitedMs) * time.Millisecond, worker, nil
}

type responseHead struct {
	status int
	waited time.Duration // in the queue
	worker string        // the name of the `work` process
	header http.Header
}

// encode returns a chunk.
func (h *responseHead) encode() []byte {
	line := fmt.Appendf(nil, "%c%s %d %d %s"+lineEnd, chunkHead, formatName, h.status, h.waited.Milliseconds(), h.worker)
	return appendFields(line, h.header)
}

// decodeResponseHead decodes a chunk without its first byte.
func decodeResponseHead(data []byte) (*responseHead, error) {
	words, header, _, err := decodeHead(data)
	if err != nil {
		return nil, err
	}
	status, err := strconv.Atoi(words[0])
	if err != nil || status < http.StatusOK || status > statusMax {
		return nil, errFormat
	}
	waitedMs, err := strconv.ParseUint(words[1], 10, 32)
	if err != nil {
		return nil, errFormat
	}
	return &responseHead{status: status, waited: time.Duration(waitedMs) * time.Millisecond, worker: words[2], header: header}, nil
}

// encodeStoredResponse returns the result of a task.
func encodeStoredResponse(head *responseHead, trailers http.Header, body []byte) []byte {
	return append(appendFields(head.encode(), trailers), body...)
}

// splitStoredResponse returns the chunk of the head, the encoded trailers, and the body of a task's result.
func splitStoredResponse(result []byte) (head, trailers, body []byte, err error) {
	head, rest, isHead := cutFields(result)
	trailers, body, isTrailers := cutFields(rest)
	if !isHead || !isTrailers || len(trailers) > fieldBytesMax || head[0] != chunkHead {
		return nil, nil, nil, errFormat
	}
	return head, trailers, body, nil
}

// cutFields splits data after its first empty line.
func cutFields(data []byte) (fields, rest []byte, isFound bool) {
	end := 0
	for line := range bytes.Lines(data) {
		end += len(line)
		if string(line) == lineEnd {
			return data[:end], data[end:], true
		}
	}
	return nil, nil, false
}

// hasFormatName reports whether data claims to be in this format.
func hasFormatName(data []byte) bool {
	return bytes.HasPrefix(data, []byte(formatName+" "))
}

// decodeHead returns the three words after the format's name, the fields, and the remaining bytes.
func decodeHead(data []byte) (words []string, header http.Header, rest []byte, err error) {
	line, rest, _ := bytes.Cut(data, []byte(lineEnd))
	if !hasFormatName(line) {
		return nil, nil, nil, errFormat
	}
	words = strings.SplitN(string(line), " ", 4)[1:]
	if len(words) != 3 {
		return nil, nil, nil, errFormat
	}
	header, rest, err = decodeFields(rest)
	return words, header, rest, err
}

// appendFields appends the fields and the empty line.
func appendFields(data []byte, header http.Header) []byte {
	for name, values := range header {
		// net/http tolerates a space in a name that it receives, but never sends such a field.
		if !httpguts.ValidHeaderFieldName(name) {
			continue
		}
		for _, value := range values {
			data = append(data, name...)
			data = append(data, ": "...)
			data = append(data, value...)
			data = append(data, lineEnd...)
		}
	}
	return append(data, lineEnd...)
}

// decodeFields returns the fields before the first empty line, and the bytes after that line.
func decodeFields(data []byte) (http.Header, []byte, error) {
	header := http.Header{}
	for {
		line, rest, isLine := bytes.Cut(data, []byte(lineEnd))
		if !isLine {
			return nil, nil, errFormat
		}
		if len(line) == 0 {
			return header, rest, nil
		}
		name, value, isField := strings.Cut(string(line), ": ")
		if !isField || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, nil, errFormat
		}
		header.Add(name, value)
		data = rest
	}
}
