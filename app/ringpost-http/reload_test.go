// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestOnlyAStableAndValidChangeIsLoaded(t *testing.T) {
	parse := func(contents [][]byte) (*int, error) {
		number, err := strconv.Atoi(string(contents[0]))
		return &number, err
	}
	// With a context that has ended, only the test polls.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	path := filepath.Join(t.TempDir(), "number")
	if _, err := watch(ctx, parse, path); err == nil {
		t.Error("a missing file is accepted at the start")
	}
	must(t, os.WriteFile(path, []byte("1"), 0o600))
	w, err := watch(ctx, parse, path)
	must(t, err)
	// Each step is followed by one poll. An empty content stands for a missing file.
	for i, step := range []struct {
		content   string
		value     int
		hasFailed bool
	}{{"2", 1, false}, {"23", 1, false}, {"23", 23, false}, {"x", 23, false}, {"x", 23, true}, {"23", 23, true},
		{"23", 23, false}, {"", 23, false}, {"", 23, true}, {"4", 23, true}, {"4", 4, false}} {
		must(t, os.WriteFile(path, []byte(step.content), 0o600))
		if step.content == "" {
			must(t, os.Remove(path))
		}
		w.poll()
		expectEqual(t, "step "+strconv.Itoa(i), []any{*w.Load(), w.failure != ""}, []any{step.value, step.hasFailed})
	}
}

func TestAByteOrderMarkIsNoPartOfAFile(t *testing.T) {
	const line = "Authorization: Bearer a\r\n"
	utf16 := "\xff\xfe" + strings.Join(strings.Split(line, ""), "\x00") + "\x00"
	for _, content := range []string{line, "\ufeff" + line, utf16} {
		path := filepath.Join(t.TempDir(), "headers")
		must(t, os.WriteFile(path, []byte(content), 0o600))
		header, err := watch(t.Context(), parseHeaderFile, path)
		must(t, err)
		expectEqual(t, content, *header.Load(), http.Header{"Authorization": {"Bearer a"}})
	}
}

func TestAPlaceholderIsNoHeader(t *testing.T) {
	_, err := parseHeaderFile([][]byte{[]byte("Authorization: Bearer ${KEY}")})
	if err == nil || !strings.Contains(err.Error(), "placeholder") {
		t.Errorf("the error is %v", err)
	}
}
