// SPDX-License-Identifier: Apache-2.0

// This file tells the repetition of a request from another request with the same Idempotency-Key.

package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"mime"
	"net/http"
	"slices"
	"strings"
)

// volatileFields and volatilePrefixes name the fields that can change when a client repeats a request. Every other field may
// identify the client, because only the server and the proxies know which fields they trust. That includes some with the
// prefix X-Forwarded-, such as X-Forwarded-User.
var (
	volatileFields = slices.Concat(addressFields, []string{
		// The transport. The fingerprint has the name and the content type in their normal forms.
		"accept-encoding", "connection", "content-length", "content-type", "date", "expect", "idempotency-key", "keep-alive",
		"prefer", "priority", "proxy-connection", "te", "trailer", "transfer-encoding",
		// The way through proxies.
		"cdn-loop", "forwarded", "via", "x-envoy-internal", "x-forwarded-for", "x-forwarded-port", "x-forwarded-server",
		"x-original-forwarded-for", "x-queue-start", "x-request-start",
		// Tracing.
		"b3", "baggage", "elastic-apm-traceparent", "grpc-trace-bin", "newrelic", "sentry-trace", "traceparent", "tracestate",
		"uber-trace-id", "x-amzn-trace-id", "x-cloud-trace-context", "x-ot-span-context",
		// The ids of requests.
		"amz-sdk-invocation-id", "cf-ray", "correlation-id", "fly-request-id", "postman-token", "request-id", "x-amz-cf-id",
		"x-arr-log-id", "x-azure-ref", "x-client-request-id", "x-correlation-id", "x-ms-client-request-id", "x-request-id",
		"x-varnish", "x-vercel-id",
		// The counts of retries, and the time that remains.
		"amz-sdk-request", "retry-attempt", "retry-count", "ringpost-timeout-ms", "x-envoy-attempt-count",
		"x-envoy-expected-rq-timeout-ms", "x-retry-attempt", "x-retry-count", "x-stainless-read-timeout",
		"x-stainless-retry-count", "x-stainless-timeout",
	})
	volatilePrefixes = []string{"x-b3-", "x-datadog-"}
)

// fingerprint returns a number from 1 to 2^63 for the request of a named task.
func (x *exchange) fingerprint(kind taskKind, name string, body []byte) uint64 {
	hash := sha256.New()
	fmt.Fprintf(hash, "%q %q %q\n", name, x.request.Method, targetOf(x.request))
	contentType, pieces := withoutBoundary(x.request.Header.Get("Content-Type"), body)
	if kind == plainTask || x.key == anonymous {
		// The content type names the function of a Python worker.
		fmt.Fprintf(hash, "%q\n", contentType)
	}
	if x.key == anonymous {
		fmt.Fprintf(hash, "%q\n", x.identity)
	}
	for piece := range pieces {
		fmt.Fprintf(hash, "%d\n", len(piece))
		hash.Write(piece)
	}
	return binary.BigEndian.Uint64(hash.Sum(nil))>>1 + 1
}

// withoutBoundary returns a request's content type and the pieces of its body. A client chooses a new boundary each time
// that it encodes a multipart body.
func withoutBoundary(contentType string, body []byte) (string, iter.Seq[[]byte]) {
	mediaType, parameters, err := mime.ParseMediaType(contentType)
	if err != nil || !strings.HasPrefix(mediaType, "multipart/") || parameters["boundary"] == "" {
		return contentType, slices.Values([][]byte{body})
	}
	delimiter := "--" + parameters["boundary"]
	delete(parameters, "boundary")
	return mime.FormatMediaType(mediaType, parameters), bytes.SplitSeq(bytes.TrimPrefix(body, []byte(delimiter)), []byte("\n"+delimiter))
}

// identityOf returns the fields that can identify a client, in a fixed order.
func identityOf(header http.Header) (fields [][]string) {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if !isListed(strings.ToLower(name), volatileFields, volatilePrefixes) {
			fields = append(fields, append([]string{name}, header[name]...))
		}
	}
	return fields
}
