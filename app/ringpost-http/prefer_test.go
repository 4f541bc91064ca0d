// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestTakePreference(t *testing.T) {
	for fields, want := range map[string]string{
		"wait=5":                               `5 true []`,
		`a,WAIT = "7"; x=1|b; c, wait=9`:       `7 true ["a, b; c"]`,
		`a="x, wait=1",waiting|b="\", wait=2"`: ` false ["a=\"x, wait=1\",waiting" "b=\"\\\", wait=2\""]`,
	} {
		header := http.Header{"Prefer": strings.Split(fields, "|")}
		value, isFound := takePreference(header, waitPreference)
		expectEqual(t, fields, fmt.Sprintf("%s %v %q", value, isFound, header["Prefer"]), want)
	}
}
