// SPDX-License-Identifier: Apache-2.0

// This file keeps a server's redirect to itself from leading the client to the server's private address.

package main

import (
	"net/http"
	"regexp"
	"strings"
)

var (
	// absoluteLocation matches the scheme, which may be absent, the authority, and the rest of a URL. net/url would change
	// the escapes of the rest.
	absoluteLocation = regexp.MustCompile(`^(?:(?i:(https?)):)?//([^/?#]*)(.*)$`)
	// hostLikePath matches the paths that a browser takes for the name of a host.
	hostLikePath = regexp.MustCompile(`^/\t*[/\\]`)
)

// publicLocation turns a Location with the server's own origin into a path at the front door, and returns any other
// unchanged. request has the fields that the server has received.
func (s *server) publicLocation(location string, request http.Header) string {
	parts := absoluteLocation.FindStringSubmatch(location)
	if parts == nil || !s.isOwnOrigin(strings.ToLower(parts[1]), parts[2], request.Get("X-Forwarded-Proto")) {
		return location
	}
	target := "/" + strings.TrimPrefix(parts[3], "/")
	// A server that knows its prefix has already added it.
	prefix := strings.TrimSuffix(request.Get("X-Forwarded-Prefix"), "/")
	rest, hasPrefix := strings.CutPrefix(target, prefix)
	if !hasPrefix || (rest != "" && !strings.ContainsAny(rest[:1], "/?#")) {
		target = prefix + target
	}
	// The client removes the dot, and keeps the path.
	if hostLikePath.MatchString(target) {
		return "/." + target
	}
	return target
}

// isOwnOrigin reports whether the server has built a URL from the request's Host. A server that trusts its proxy, as
// uvicorn does by default, combines that Host with the client's scheme.
func (s *server) isOwnOrigin(scheme, authority, clientScheme string) bool {
	if scheme != "" && scheme != s.url.Scheme && scheme != clientScheme {
		return false
	}
	defaultPort := ":" + defaultPorts[s.url.Scheme]
	return strings.EqualFold(strings.TrimSuffix(authority, defaultPort), strings.TrimSuffix(s.url.Host, defaultPort))
}
