// SPDX-License-Identifier: Apache-2.0

// This file reads the field Prefer (RFC 7240).

package main

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
)

const (
	respondAsync   = "respond-async"
	waitPreference = "wait"
)

// listElement matches the text up to the next comma outside a quoted string.
var listElement = regexp.MustCompile(`(?:"(?:[^"\\]|\\.)*"|[^,])+`)

// takePreference removes a preference from a header, and returns its first value. Without that preference, the header
// stays exactly as it is.
func takePreference(header http.Header, name string) (value string, isFound bool) {
	var others []string
	// The first of several values counts, so the loop ends with that value.
	for _, element := range slices.Backward(listElement.FindAllString(strings.Join(header["Prefer"], ","), -1)) {
		withoutParameters, _, _ := strings.Cut(element, ";")
		token, word, _ := strings.Cut(withoutParameters, "=")
		if strings.EqualFold(strings.TrimSpace(token), name) {
			value, isFound = strings.Trim(word, " \t\""), true
		} else {
			others = append(others, strings.TrimSpace(element))
		}
	}
	if !isFound {
		return "", false
	}
	header.Del("Prefer")
	if len(others) > 0 {
		slices.Reverse(others)
		header.Set("Prefer", strings.Join(others, ", "))
	}
	return value, true
}
