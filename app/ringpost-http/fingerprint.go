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

// A field whose name contains one of these words counts as a credential, because only the server knows which fields it checks.
var credentialWords = []string{"auth", "cookie", "key", "password", "secret", "session", "token"}

// fingerprint returns a number from 1 to 2^63 for the request of a named task.
func (x *exchange) fingerprint(kind taskKind, name string, body []byte) uint64 {
	hash := sha256.New()
	fmt.Fprintf(hash, "%q %q %q\n", name, x.request.Method, targetOf(x.request))
	contentType, pieces := withoutBoundary(x.request.Header.Get("Content-Type"), body)
	if kind == plainTask {
		// The content type names the function of a Python worker.
		fmt.Fprintf(hash, "%q\n", contentType)
	}
	if x.key == anonymous {
		fmt.Fprintf(hash, "%q\n", credentialsOf(x.request.Header))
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

// credentialsOf returns the fields that can identify a client, in a fixed order.
func credentialsOf(header http.Header) (fields [][]string) {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		isInName := func(word string) bool { return strings.Contains(strings.ToLower(name), word) }
		if name != idempotencyKeyField && slices.ContainsFunc(credentialWords, isInName) {
			fields = append(fields, append([]string{name}, header[name]...))
		}
	}
	return fields
}
