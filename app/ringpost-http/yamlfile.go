// SPDX-License-Identifier: Apache-2.0

// This file reads the YAML files of API keys and of models. Its errors name the cause, and quote no secret.

package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	// placeholder matches a variable that a shell or a template was meant to replace.
	placeholder = regexp.MustCompile(`\$\{\w[^}]*\}|\$\([^)]+\)|\{\{[^}]*\}\}`)
	curlyQuote  = regexp.MustCompile(`^[“”„‘’‚]`)
	lineOfError = regexp.MustCompile(`line \d+`)
	// The name of a field is shown only if it is too short for an API key.
	unknownField = regexp.MustCompile(`field (?:([A-Za-z_-]{1,15})|.*) not found in type`)
	tabInIndent  = regexp.MustCompile(`(?m)^[ -]*\t`)
)

// decodeEntries converts a file that is a list of entries like the example. A file without a YAML document is what remains
// when the last entry is deleted or commented out, and has no entries.
func decodeEntries[T any](content []byte, example string) ([]*T, error) {
	var root yaml.Node
	documents := yaml.NewDecoder(bytes.NewReader(content))
	if err := documents.Decode(&root); err != nil && err != io.EOF {
		return nil, errInvalidYAML(err, syntaxCause(content), example)
	}
	if documents.Decode(new(yaml.Node)) != io.EOF {
		return nil, errors.New("the file has several YAML documents; put all entries into one list")
	}
	if err := checkQuotes(&root); err != nil {
		return nil, err
	}

	// Only a Decoder refuses unknown fields.
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	decoder.KnownFields(true)
	var entries []*T
	if err := decoder.Decode(&entries); err != nil && err != io.EOF {
		return nil, errInvalidYAML(err, contentCause(err), example)
	}
	return entries, nil
}

// errInvalidYAML takes only the line from the library's error, whose other parts can quote the file.
func errInvalidYAML(err error, cause, example string) error {
	return fmt.Errorf("%s %s; the file must be a list of entries such as: %s",
		cmp.Or(lineOfError.FindString(err.Error()), "the file"), cause, example)
}

func syntaxCause(content []byte) string {
	switch {
	case tabInIndent.Match(content):
		return "is not valid YAML, which is indented with spaces, and not with a tab"
	case bytes.ContainsRune(content, '\u00a0'):
		return "is not valid YAML, so replace each no-break space, as from a web page, with an ordinary one"
	case bytes.Contains(content, []byte("```")):
		return "is not valid YAML, so remove the lines with ``` that Markdown puts around code"
	case placeholder.Match(content):
		return "is not valid YAML, and nothing replaces a placeholder such as ${NAME}"
	}
	return "is not valid YAML in UTF-8, so check its indentation, brackets and quotes"
}

func contentCause(err error) string {
	first := err.Error()
	if faults, ok := errors.AsType[*yaml.TypeError](err); ok {
		first = faults.Errors[0]
	}
	field := unknownField.FindStringSubmatch(first)
	switch {
	case field != nil && field[1] != "":
		return fmt.Sprintf("has the unknown field %q", field[1])
	case field != nil:
		return "has an unknown field, or lacks the space after a colon"
	case strings.Contains(first, "already defined"):
		return "repeats a field"
	}
	return "has a value of the wrong type"
}

// checkQuotes refuses the quotes of a word processor, which YAML would take for a part of the value.
func checkQuotes(node *yaml.Node) error {
	if node.Kind == yaml.ScalarNode && node.Style == 0 && curlyQuote.MatchString(node.Value) {
		return fmt.Errorf(`line %d has curly quotes; write straight ones, as in "text"`, node.Line)
	}
	for _, child := range node.Content {
		if err := checkQuotes(child); err != nil {
			return err
		}
	}
	return nil
}
