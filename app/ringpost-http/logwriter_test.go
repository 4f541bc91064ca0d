// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTheBacklogOfALogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, file := io.Pipe()
		w, line := newLogWriter(file), make([]byte, logBacklogBytesMax/4+1)
		for range 9 {
			_, err := w.Write(line)
			must(t, err)
			synctest.Wait()
		}
		go func() {
			w.close()
			file.Close()
		}()
		written, err := io.Copy(io.Discard, reader)
		must(t, err)
		expectEqual(t, "the first line and the backlog", int(written), (1+4)*len(line))
	})
}

func TestClosingALogEndsItsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var file strings.Builder
		w, began := newLogWriter(&file), time.Now()
		for _, line := range []string{"first\n", "last\n"} {
			_, err := w.Write([]byte(line))
			must(t, err)
			synctest.Wait()
		}
		w.close()
		expectEqual(t, "the wait", time.Since(began), time.Duration(0))
		expectEqual(t, "the log", file.String(), "first\nlast\n")
	})
}
