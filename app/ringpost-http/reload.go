// SPDX-License-Identifier: Apache-2.0

// This file keeps a value up to date with the files that define it.
//
// The files are polled and compared by content. That works for editors, for renames, and for the symbolic links of a
// Kubernetes secret. A change that is invalid leaves the previous value in force. A file that has been deleted counts as
// empty, which revokes all API keys and is invalid for the other files.

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"ringpost/internal/tick"
)

const reloadInterval = 500 * time.Millisecond

// A watched value comes from files. Any goroutine may call Load.
type watched[T any] struct {
	atomic.Pointer[T]
	replaced atomic.Pointer[chan struct{}] // closed when the present value has been replaced
	paths    []string
	parse    func(contents [][]byte) (*T, error)

	loaded   [][]byte // the contents from which the value comes
	previous [][]byte // the contents at the last poll
	failure  string   // the error that was logged last, or empty
}

// watch loads a value, and reloads the value until ctx ends. parse gets the contents of the files in the order of paths.
func watch[T any](ctx context.Context, parse func([][]byte) (*T, error), paths ...string) (*watched[T], error) {
	w := &watched[T]{paths: paths, parse: parse}
	contents, err := w.read()
	if err == nil {
		err = w.load(contents)
	}
	if err != nil {
		return nil, err
	}
	w.report(nil)
	go func() {
		for sleep(ctx, tick.Until(reloadInterval)) {
			w.poll()
		}
	}()
	return w, nil
}

func watchCertificate(ctx context.Context, certFile, keyFile string) (*watched[tls.Certificate], error) {
	parse := func(contents [][]byte) (*tls.Certificate, error) {
		certificate, err := tls.X509KeyPair(contents[0], contents[1])
		if err != nil && bytes.Contains(contents[1], []byte("ENCRYPTED")) {
			return nil, errors.New("the key is encrypted; remove its passphrase with 'openssl pkey'")
		}
		if err != nil {
			return nil, fmt.Errorf("%w; give a certificate and the key that was made with it, both in PEM format", err)
		}
		return &certificate, nil
	}
	return watch(ctx, parse, certFile, keyFile)
}

// readText returns a file without its byte order mark. All parsers accept CRLF.
func readText(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	content, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	return content, err
}

func (w *watched[T]) read() ([][]byte, error) {
	var contents [][]byte
	for _, path := range w.paths {
		content, err := readText(path)
		wasDeleted := w.loaded != nil && errors.Is(err, os.ErrNotExist)
		if err != nil && !wasDeleted {
			return nil, err
		}
		contents = append(contents, content)
	}
	return contents, nil
}

func (w *watched[T]) load(contents [][]byte) error {
	value, err := w.parse(contents)
	if err != nil {
		return fmt.Errorf("%s: %w", strings.Join(w.paths, " and "), err)
	}
	w.Store(value)
	next := make(chan struct{})
	if earlier := w.replaced.Swap(&next); earlier != nil {
		close(*earlier)
	}
	w.loaded = contents
	return nil
}

func (w *watched[T]) poll() {
	contents, err := w.read()
	if err != nil {
		w.report(err)
		return
	}
	// A file that differs from the last poll may be half written.
	isStable := slices.EqualFunc(contents, w.previous, bytes.Equal)
	w.previous = contents
	if !isStable {
		return
	}
	if slices.EqualFunc(contents, w.loaded, bytes.Equal) {
		w.report(nil)
		return
	}
	err = w.load(contents)
	if err == nil {
		slog.Info("reloaded", "file", w.paths[0])
	}
	w.report(err)
}

// report sets the metric, and logs each error once.
func (w *watched[T]) report(err error) {
	if err == nil {
		w.failure = ""
		reloadFailed.WithLabelValues(w.paths[0]).Set(0)
		return
	}
	reloadFailed.WithLabelValues(w.paths[0]).Set(1)
	if err.Error() != w.failure {
		w.failure = err.Error()
		slog.Error("cannot reload; the previous content stays in force until the file is repaired", "error", err)
	}
}

// sleep waits for some time, and returns false if ctx ends first.
func sleep(ctx context.Context, pause time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(pause):
		return true
	}
}
