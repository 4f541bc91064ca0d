// SPDX-License-Identifier: Apache-2.0

// This file decides which paths of its servers a model opens.
//
// A path is compared as the client has written it, which is also how the server gets it.

package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// defaultPathsName stands for defaultPaths in --path.
const defaultPathsName = "default"

// defaultPaths only run a model. The list has no prefix, because servers keep their administration beside these paths, such
// as vLLM's /v1/load_lora_adapter and Ollama's /api/delete. /v1/responses/ID would show one client's response to another.
var defaultPaths = []string{
	// OpenAI and Anthropic
	"/v1/chat/completions", "/v1/completions", "/v1/embeddings", "/v1/responses", "/v1/moderations",
	"/v1/audio/speech", "/v1/audio/transcriptions", "/v1/audio/translations",
	"/v1/images/generations", "/v1/images/edits", "/v1/images/variations",
	"/v1/messages", "/v1/messages/count_tokens",
	// vLLM and llama.cpp
	"/tokenize", "/detokenize", "/apply-template", "/completion", "/completions", "/chat/completions", "/infill",
	"/embedding", "/embeddings", "/pooling", "/classify", "/score", "/v1/score",
	"/rerank", "/v1/rerank", "/v2/rerank", "/reranking", "/v1/reranking",
	// Ollama
	"/api/chat", "/api/generate", "/api/embed", "/api/embeddings",
}

var (
	pathSyntax = regexp.MustCompile(`^(/[^\s*?#,]*|(/[^\s*?#,]*)?/\*)$`)
	ownPaths   = regexp.MustCompile(`^/((q|jobs|tasks|v1/models)/|(healthz|readyz|v1/models)$)`)
	// plainPath excludes escapes, backslashes and semicolons, which servers resolve in different ways.
	plainPath = regexp.MustCompile(`^[\w/.:@~-]*$`)
)

// A pathList has exact paths, and prefixes that end with "/*".
type pathList []string

// parsePaths converts the values of --path.
func parsePaths(texts []string) (pathList, error) {
	if len(texts) == 0 {
		return defaultPaths, nil
	}
	var paths pathList
	for _, text := range texts {
		switch {
		case text == defaultPathsName:
			paths = append(paths, defaultPaths...)
		case !pathSyntax.MatchString(text):
			return nil, fmt.Errorf("--path is %q, but must be one path such as /predict, a prefix such as /v1/files/*, or %q",
				text, defaultPathsName)
		case ownPaths.MatchString(text):
			return nil, fmt.Errorf("--path %s belongs to the front door; reach that path of a server with --queue", text)
		default:
			paths = append(paths, text)
		}
	}
	return paths, nil
}

func (l pathList) allows(path string) bool {
	return slices.ContainsFunc(l, func(allowed string) bool {
		prefix, isPrefix := strings.CutSuffix(allowed, "*")
		if !isPrefix {
			return path == allowed
		}
		rest, isBelow := strings.CutPrefix(path, prefix)
		return isBelow && plainPath.MatchString(rest) && !strings.Contains(rest, "..")
	})
}
