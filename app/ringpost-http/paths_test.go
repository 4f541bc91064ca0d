// SPDX-License-Identifier: Apache-2.0

package main

import "testing"

func TestAPathCannotLeaveItsPrefix(t *testing.T) {
	for path, want := range map[string]bool{"/a/b.c/d_1": true, "/ab": false, "/a/../b": false, "/a/%2e%2E/b": false,
		"/a/%252e./b": false, "/a%2fb": false, `/a/\b`: false, "/a/.;/b": false, "/a/#": false} {
		expectEqual(t, path, pathList{"/a/*"}.allows(path), want)
	}
}

func TestPathsAreParsed(t *testing.T) {
	for text, want := range map[string]bool{"/": true, "/*": true, "/a/*": true, "default": true, "": false, "a": false,
		"/a*": false, "/*/a": false, "/a?b": false, "/a,/b": false, "/q/a": false, "/healthz": false} {
		_, err := parsePaths([]string{text})
		expectEqual(t, text, err == nil, want)
	}
}
