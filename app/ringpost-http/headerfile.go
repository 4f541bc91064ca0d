// SPDX-License-Identifier: Apache-2.0

// This file has the headers that `work` adds to every request. They are secrets, so no error quotes the file.

package main

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// relayFields are the fields that only the relay may set or omit.
var relayFields = append([]string{"Content-Length", "Expect", "Host", "Trailer"}, hopByHop...)

// parseHeaderFile parses one file, whose lines are empty or have the form "NAME: VALUE".
func parseHeaderFile(contents [][]byte) (*http.Header, error) {
	const example = "'Authorization: Bearer KEY'"
	header := http.Header{}
	for i, line := range strings.Split(string(contents[0]), "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}
		name, value, _ := strings.Cut(line, ":")
		value = strings.TrimSpace(value)
		if value == "" || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("line %d is not a header; write a name and a value, such as %s", i+1, example)
		}
		if slices.Contains(relayFields, http.CanonicalHeaderKey(name)) {
			return nil, fmt.Errorf("line %d has a header that the relay controls; remove the line", i+1)
		}
		if placeholder.MatchString(value) {
			return nil, fmt.Errorf("line %d has a placeholder such as ${NAME}, which nothing replaces; write the value itself", i+1)
		}
		header.Add(name, value)
	}
	if len(header) == 0 {
		return nil, errors.New("the file has no header; write a line such as " + example)
	}
	return &header, nil
}

// overrideHeader replaces a client's fields with the relay's own. Many servers do not tell "_" from "-" in a name.
func overrideHeader(header, own http.Header) {
	for ownName := range own {
		maps.DeleteFunc(header, func(name string, _ []string) bool {
			return strings.EqualFold(strings.ReplaceAll(name, "_", "-"), strings.ReplaceAll(ownName, "_", "-"))
		})
	}
	maps.Copy(header, own)
}
