// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

func TestOnlyTheJournalGetsPriorities(t *testing.T) {
	var stat syscall.Stat_t
	if err := syscall.Fstat(syscall.Stdin, &stat); err != nil {
		t.Fatal(err)
	}
	for stream, want := range map[string]string{
		fmt.Sprintf("%d:%d", stat.Dev, stat.Ino): `^<6>time.*\n<4>time.*\n<3>time.*\n$`,

		"0:0": `^(time.*\n){3}$`,
	} {
		t.Setenv("JOURNAL_STREAM", stream)
		var lines strings.Builder
		log := slog.New(slog.NewTextHandler(withPriorities(&lines, os.Stdin), nil))
		log.Info("a")
		log.Warn("b")
		log.Error("c level=INFO d")
		if !regexp.MustCompile(want).MatchString(lines.String()) {
			t.Errorf("got %q, want %s", lines.String(), want)
		}
	}
}
