// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"net/http"
	"testing"
)

func TestOnlyTheServersOwnOriginBecomesAPath(t *testing.T) {
	const own = "http://127.0.0.1:7860"
	// Without `expected`, the location stays.
	for _, c := range []struct{ to, prefix, scheme, location, expected string }{
		{own, "/q/m", "http", own + "/a%2Fb/?c=%20&d#e", "/q/m/a%2Fb/?c=%20&d#e"},
		{own, "/q/m", "http", own, "/q/m/"},
		{own, "/q/m", "http", own + "?a=/b", "/q/m/?a=/b"},
		{own, "/q/m", "http", own + "/q/m/a", "/q/m/a"},
		{own, "/q/m", "http", own + "/q/m?a", "/q/m?a"},
		{own, "/q/m", "http", own + "/q/more", "/q/m/q/more"},
		{own, "/q/m", "http", own + "//example.com", "/q/m//example.com"},
		{own, "/q/m", "http", "//127.0.0.1:7860/a", "/q/m/a"},
		{own, "/q/m", "https", "https://127.0.0.1:7860/a", "/q/m/a"},
		{own, "", "http", own + "/v1/a/", "/v1/a/"},
		{own, "", "http", own + "//example.com", "/.//example.com"},
		{own, "", "http", own + "/\t\\example.com", "/./\t\\example.com"},
		{"http://gpu", "", "http", "HTTP://GPU:80/a", "/a"},
		{"http://[::1]:80", "", "http", "http://[::1]/a", "/a"},
		{"http://gpu", "", "http", "https://gpu/a", ""},
		{own, "/q/m", "http", own + "0/a", ""},
		{own, "/q/m", "http", own + "@example.com/a", ""},
		{own, "/q/m", "http", "https://example.com/?next=" + own, ""},
		{own, "/q/m", "http", "/a", ""},
		{own, "/q/m", "http", "a", ""},
	} {
		address, err := parseServerURL(c.to)
		must(t, err)
		request := http.Header{"X-Forwarded-Prefix": {c.prefix}, "X-Forwarded-Proto": {c.scheme}}
		expectEqual(t, c.location, newServer(address).publicLocation(c.location, request), cmp.Or(c.expected, c.location))
	}
}
