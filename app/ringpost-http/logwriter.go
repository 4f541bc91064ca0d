// SPDX-License-Identifier: Apache-2.0

// This file keeps a slow or frozen reader of a log from delaying requests.

package main

import (
	"io"
	"sync"
	"time"

	"ringpost/internal/tick"
)

const (
	logBacklogBytesMax = 4 << 20
	// logPause lets the lines of a busy process share one system call and one timer.
	logPause        = 500 * time.Millisecond
	logCloseTimeout = time.Second
)

// A logWriter passes lines to a file from a goroutine of its own, and drops the lines that exceed its backlog.
type logWriter struct {
	file    io.Writer
	wake    chan struct{}
	closing chan struct{}
	closed  chan struct{}

	mu      sync.Mutex
	backlog []byte
}

func newLogWriter(file io.Writer) *logWriter {
	w := &logWriter{file: file, wake: make(chan struct{}, 1), closing: make(chan struct{}), closed: make(chan struct{})}
	go w.run()
	return w
}

// Write takes one line, and never blocks or fails.
func (w *logWriter) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.backlog) > logBacklogBytesMax {
		logLinesDropped.Inc()
		return len(line), nil
	}
	w.backlog = append(w.backlog, line...)
	notify(w.wake)
	return len(line), nil
}

func (w *logWriter) run() {
	defer close(w.closed)
	for {
		select {
		case <-w.wake:
			w.flush()
			select {
			case <-time.After(tick.Until(logPause)):
			case <-w.closing:
			}
		case <-w.closing:
			w.flush()
			return
		}
	}
}

func (w *logWriter) flush() {
	w.mu.Lock()
	lines := w.backlog
	w.backlog = nil
	w.mu.Unlock()
	// Nobody could read about a failure of the log.
	_, _ = w.file.Write(lines)
}

// close writes the backlog, unless the reader takes too long.
func (w *logWriter) close() {
	close(w.closing)
	select {
	case <-w.closed:
	case <-time.After(logCloseTimeout):
	}
}

// notify wakes the goroutine that waits on a channel of capacity 1.
func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
