// SPDX-License-Identifier: Apache-2.0

// This file tells a server how the client has reached the front door. A server trusts such fields because they come from
// its proxy, so none of them may come from the client.

package main

import (
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"unicode"
)

// addressFields name the fields in which a proxy reports only the client's address.
var addressFields = []string{"cf-connecting-ip", "cf-connecting-ipv6", "cf-pseudo-ipv4", "client-ip", "fastly-client-ip",
	"fly-client-ip", "proxy-client-ip", "remote-addr", "true-client-ip", "wl-proxy-client-ip", "x-appengine-remote-addr",
	"x-appengine-user-ip", "x-client-ip", "x-cluster-client-ip", "x-envoy-external-address", "x-originating-ip", "x-real-ip",
	"x-remote-addr", "x-remote-ip"}

// proxyFields and proxyPrefixes name the fields in which common servers and frameworks expect a proxy to report the
// client's address, scheme or URL. CGI turns the field Proxy into the variable HTTP_PROXY.
var (
	proxyFields = slices.Concat(addressFields, []string{"cf-visitor", "front-end-https", "proxy", "script-name", "x-host",
		"x-original-host", "x-original-uri", "x-original-url", "x-rewrite-url", "x-scheme", "x-script-name", "x-url-scheme"})
	proxyPrefixes = []string{"forwarded", "x-forwarded", "x-original-forwarded"}
)

// isProxyField reports whether a server could take a field for a statement of its proxy. All punctuation counts as a
// hyphen, because CGI, WSGI and PHP can give X-Real-IP, X_Real_IP and X.Real.IP the same name.
func isProxyField(name string) bool {
	folded := strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return '-'
	}, name)
	return isListed(folded, proxyFields, proxyPrefixes)
}

// isListed reports whether a name is one of `names`, or begins with one of `prefixes`.
func isListed(name string, names, prefixes []string) bool {
	isPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return slices.Contains(names, name) || slices.ContainsFunc(prefixes, isPrefix)
}

// setForwarded replaces the client's proxy fields with those of the front door. The header must have no Connection field,
// with which the client could have the relay remove them.
func setForwarded(header http.Header, r *http.Request, pathPrefix string) {
	maps.DeleteFunc(header, func(name string, _ []string) bool { return isProxyField(name) })
	client, _, _ := net.SplitHostPort(r.RemoteAddr)
	header.Set("X-Forwarded-For", client)
	header.Set("X-Forwarded-Host", r.Host)
	header.Set("X-Forwarded-Proto", "http")
	if connectionOf(r).all.tls != nil {
		header.Set("X-Forwarded-Proto", "https")
	}
	if pathPrefix != "" {
		header.Set("X-Forwarded-Prefix", pathPrefix)
	}
}
