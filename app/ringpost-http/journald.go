// SPDX-License-Identifier: Apache-2.0

// This file gives log lines the prefixes from which journald takes their priorities; see sd-daemon(3).

package main

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"syscall"
)

var (
	logLevelPattern = regexp.MustCompile(`^time=\S+ level=(DEBUG|INFO|WARN) `)
	journalPrefixes = map[string]string{"DEBUG": "<7>", "INFO": "<6>", "WARN": "<4>"}
)

// withPriorities wraps a writer that leads to file, if that file is the journal.
func withPriorities(w io.Writer, file *os.File) io.Writer {
	info, err := file.Stat()
	if err != nil {
		return w
	}
	stat := info.Sys().(*syscall.Stat_t)
	if os.Getenv("JOURNAL_STREAM") != fmt.Sprintf("%d:%d", stat.Dev, stat.Ino) {
		return w
	}
	return priorityWriter{w}
}

type priorityWriter struct{ next io.Writer }

// Write takes one line of slog's text format. Any other text counts as an error.
func (w priorityWriter) Write(line []byte) (int, error) {
	prefix := "<3>"
	if match := logLevelPattern.FindSubmatch(line); match != nil {
		prefix = journalPrefixes[string(match[1])]
	}
	if _, err := w.next.Write(append([]byte(prefix), line...)); err != nil {
		return 0, err
	}
	return len(line), nil
}
