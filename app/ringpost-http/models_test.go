// SPDX-License-Identifier: Apache-2.0

package main

import (
	"strings"
	"testing"
)

func TestModelsAreParsed(t *testing.T) {
	models, err := parseModels([]string{"a", "org/b:7b=q"})
	must(t, err)
	expectEqual(t, "the models", models, modelList{{Name: "a", Queue: "a"}, {Name: "org/b:7b", Queue: "q"}})
	for _, texts := range []string{"=q", "a=", "org/b", "a a=q"} {
		if _, err := parseModels(strings.Fields(texts)); err == nil {
			t.Errorf("the models %q are accepted", texts)
		}
	}
}

func TestAFileOfModelsIsValidated(t *testing.T) {
	flags := modelList{{Name: "flag", Queue: "q"}}
	for text, count := range map[string]int{"[]": 0, "# - name: a\n": 0, exampleModel: 1, "- name: a\n- {name: b, queue: a}": 2} {
		models, err := flags.withFile([][]byte{[]byte(text)})
		must(t, err)
		expectEqual(t, text, len(*models), len(flags)+count)
	}
	for text, cause := range map[string]string{
		"":                               "empty",
		"name: a":                        "line 1",
		"- {name: a, context: 1}":        "context",
		"- {name: “a”}":                  "curly quotes",
		"- queue: a":                     "entry 1: name",
		"- name: a\n- name: org/b":       "entry 2: the queue name",
		"- name: flag":                   "once",
		"- name: a\n- name: a":           "once",
		"- name: a\n---\n- name: b":      "several",
		"- {name: a, fields: {id: b}}":   `"id"`,
		"- {name: a, fields: {b: .nan}}": "JSON",
	} {
		if _, err := flags.withFile([][]byte{[]byte(text)}); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("the file %q gives the error %v", text, err)
		}
	}
}
