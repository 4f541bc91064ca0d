// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/http"
	"strings"
	"testing"
)

const (
	testSecret = "secret-0123456789"
	testEntry  = "- {name: a, key: " + testSecret + ", queues: [q]}\n"
)

func TestAKeyIsFoundAndRemoved(t *testing.T) {
	ring, err := parseKeys([][]byte{[]byte(testEntry)})
	must(t, err)
	for _, header := range []http.Header{
		{"Authorization": {"Bearer " + testSecret}}, {"Authorization": {"bearer  " + testSecret, "other"}}, {"Api-Key": {testSecret}},
		{"Authorization": {"Bearer unused"}, "X-Api-Key": {testSecret}}, {"Authorization": {testSecret}, "Api-Key": {"other"}},
	} {
		key, err := ring.authenticate(header)
		must(t, err)
		expectEqual(t, "the key", key, &apiKey{Name: "a", Secret: testSecret, Group: "a", Queues: []string{"q"}})
		expectEqual(t, "the remaining fields", header, http.Header{})
	}
	for _, value := range []string{"", "Bearer ", "Bearer a", "Basic " + testSecret, "Bearer " + testSecret + "0"} {
		_, err := ring.authenticate(http.Header{"Authorization": {value}})
		expectEqual(t, value, failureOf(err).status, http.StatusUnauthorized)
	}
}

func TestAFileWithoutEntriesHasNoKeys(t *testing.T) {
	for _, content := range []string{"", " \n", "# " + testEntry, "---\n", "[]"} {
		ring, err := parseKeys([][]byte{[]byte(content)})
		must(t, err)
		expectEqual(t, content, len(*ring), 0)
	}
}

func TestErrorsInTheFileQuoteNoSecret(t *testing.T) {
	changed := func(old, replacement string) string { return strings.Replace(testEntry, old, replacement, 1) }
	for content, reason := range map[string]string{
		"-":                                         "name is missing",
		testSecret:                                  "must be a list",
		"- " + testSecret:                           "must be a list",
		"- " + testSecret + ": a":                   "must be a list",
		"- |\n  a\n  " + testSecret:                 "must be a list",
		testEntry + testEntry:                       "same key",
		testEntry + "---\n" + testEntry:             "several YAML documents",
		changed("key: ", "key:"):                    "must be a list",
		changed("key: ", "key: *"):                  "must be a list",
		changed("key: ", "key: !!int "):             "must be a list",
		changed("queues", "queue"):                  "line 1",
		changed("[q]", "[q], priorities: 1"):        "must be a list",
		changed("q]", "q], priorities: [10]"):       "from 0 to 9",
		changed("name: a", "name: a b"):             "visible ASCII",
		changed("queues", "queus"):                  `unknown field "queus"`,
		changed("[q]", "[“q”]"):                     "curly quotes",
		changed("name: a", "name: a, name: b"):      "repeats a field",
		"- name: a\n\tkey: " + testSecret:           "tab",
		changed(testSecret, "${API_KEY}"):           "placeholder",
		changed(testSecret, `"${API_KEY}"`):         "placeholder",
		changed(testSecret, `"sk-${ACME_API_KEY}"`): "placeholder",
		changed(testSecret, "$ACME_PRODUCTION_KEY"): "placeholder",
		changed(testSecret, "<your-api-key-here>"):  "placeholder",
		"- name: a\n  key:\u00a0b\n  group: c":      "no-break space",
		"```yaml\n" + testEntry + "```":             "Markdown",
		changed("456789", ""):                       "openssl rand",
	} {
		_, err := parseKeys([][]byte{[]byte(content)})
		if err == nil || !strings.Contains(err.Error(), reason) || strings.Contains(err.Error(), "secret") {
			t.Errorf("the file %q gives the error %v instead of one with %q", content, err, reason)
		}
	}
}
