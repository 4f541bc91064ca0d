// SPDX-License-Identifier: Apache-2.0

// This file routes requests by their model, as in OpenAI's API. The body is only read, and reaches the server unchanged.

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ringpost"
)

const (
	modelsPath  = "/v1/models"
	modelMember = "model"
)

type model struct {
	name, queue string
}

// parseModels converts the values of --model.
func parseModels(texts []string) ([]model, error) {
	var models []model
	for _, text := range texts {
		name, queue, hasQueue := strings.Cut(text, "=")
		if !hasQueue {
			queue = name
		}
		if name == "" || len(name) > nameBytesMax {
			return nil, fmt.Errorf("--model %q must begin with a name of 1 to %d bytes", text, nameBytesMax)
		}
		if err := checkName("queue name", queue); err != nil {
			return nil, fmt.Errorf("%w; write --model %s=QUEUE", err, name)
		}
		if _, exists := findModel(models, name); exists {
			return nil, fmt.Errorf("--model names %q twice; give each model one queue", name)
		}
		models = append(models, model{name, queue})
	}
	return models, nil
}

func findModel(models []model, name string) (model, bool) {
	i := slices.IndexFunc(models, func(m model) bool { return m.name == name })
	if i < 0 {
		return model{}, false
	}
	return models[i], true
}

func (m model) describe() map[string]any {
	return map[string]any{"id": m.name, "object": "model", "created": 0, "owned_by": "ringpost"}
}

func errUnknownModel(name string) error {
	return refuse(http.StatusNotFound, codeNotFound, "the model %.100q is unknown; GET %s lists the models, which --model sets", name, modelsPath)
}

// routeByModel handles the paths of --path.
func (x *exchange) routeByModel(target string) error {
	job, err := x.readRelayed(target, "")
	if err != nil {
		return err
	}
	name, err := modelOf(x.request.Header, job.body, x.impliedModel())
	if err != nil {
		return refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument, "%v; this path needs one model, in JSON or in a form", err)
	}
	if namesOtherModel(x.request.URL.RawQuery, name) {
		return refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument, "the query and the body name different models")
	}
	selected, exists := findModel(x.door.models, name)
	if !exists {
		return errUnknownModel(name)
	}
	if err := x.selectQueue(selected.queue); err != nil {
		return err
	}
	return x.offer(job, x.relay)
}

// impliedModel returns the model of a request whose body names none, or "". The key plays no part, so that a client does
// not break when its key gains a queue.
func (x *exchange) impliedModel() string {
	name := x.request.URL.Query().Get(modelMember)
	if name == "" && len(x.door.models) == 1 {
		return x.door.models[0].name
	}
	return name
}

// serveModels describes one model, or lists the models that the key may use if the name is empty.
func (x *exchange) serveModels(name string) error {
	if x.request.Method != http.MethodGet && x.request.Method != http.MethodHead {
		return x.refuseMethod(http.MethodGet)
	}
	if name != "" {
		selected, exists := findModel(x.door.models, name)
		if !exists || !x.key.mayUse(selected.queue) {
			return errUnknownModel(name)
		}
		x.writeJSON(http.StatusOK, selected.describe())
		return nil
	}
	list := []any{}
	for _, m := range x.door.models {
		if x.key.mayUse(m.queue) {
			list = append(list, m.describe())
		}
	}
	x.writeJSON(http.StatusOK, map[string]any{"object": "list", "data": list})
	return nil
}

// modelOf returns the model that a body names, or else the implied one. Servers differ in which of two models they take, and
// in whether they ignore the case of a name or the content type, so a body with several candidates or readings is refused.
func modelOf(header http.Header, body []byte, implied string) (string, error) {
	if encoding := header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return "", errors.New("the body is compressed")
	}
	if len(header["Content-Type"]) > 1 {
		return "", errors.New("the request has several content types")
	}
	contentType := strings.ToLower(header.Get("Content-Type"))
	if strings.Contains(contentType, "boundary*") {
		return "", errors.New("the form's boundary is encoded")
	}
	// Any other type may be JSON, because curl sends JSON as a form by default.
	mediaType, parameters, _ := mime.ParseMediaType(header.Get("Content-Type"))
	var names []string
	var err error
	switch {
	case mediaType == "multipart/form-data":
		names, err = modelsInForm(body, parameters["boundary"])
	case strings.Contains(contentType, "multipart"):
		err = errors.New("the content type is not a valid multipart/form-data")
	case mayBeJSON(body):
		names, err = modelsInJSON(body)
	}
	if err != nil {
		return "", err
	}
	if len(names) > 1 {
		return "", fmt.Errorf("the body names %d models", len(names))
	}
	name := cmp.Or(append(names, implied)...)
	if name == "" {
		return "", errors.New("the request names no model")
	}
	if strings.Contains(contentType, "urlencoded") && namesOtherModel(string(body), name) {
		return "", errors.New("the body names another model if it is read as a form")
	}
	return name, nil
}

// mayBeJSON reports whether a lenient server could find a JSON object in a body. Such a server skips a byte order mark or a
// comment, and detects UTF-16.
func mayBeJSON(body []byte) bool {
	for _, b := range body {
		if b > ' ' && b <= '~' {
			return b == '{' || b == '[' || b == '/'
		}
	}
	return false
}

// namesOtherModel reports whether a query, or a form in the same syntax, has a model besides the given one.
func namesOtherModel(query, name string) bool {
	for pair := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' || r == ';' }) {
		member, value, hasValue := strings.Cut(pair, "=")
		member, _ = url.QueryUnescape(member)
		if !hasValue || !strings.EqualFold(member, modelMember) {
			continue
		}
		if value, _ = url.QueryUnescape(value); value != name {
			return true
		}
	}
	return false
}

// ignored is a JSON value that is checked, but not stored.
type ignored struct{}

func (*ignored) UnmarshalJSON([]byte) error { return nil }

func modelsInJSON(body []byte) ([]string, error) {
	errSyntax := errors.New("the body is not a JSON object")
	decoder := json.NewDecoder(bytes.NewReader(body))
	if token, _ := decoder.Token(); token != json.Delim('{') {
		return nil, errSyntax
	}
	var names []string
	for decoder.More() {
		token, err := decoder.Token()
		if err != nil {
			return nil, errSyntax
		}
		if member, _ := token.(string); !strings.EqualFold(member, modelMember) {
			if decoder.Decode(&ignored{}) != nil {
				return nil, errSyntax
			}
			continue
		}
		var name string
		if decoder.Decode(&name) != nil {
			return nil, errors.New("the model is not a string")
		}
		names = append(names, name)
	}
	// A form could follow the object.
	if string(bytes.TrimSpace(body[decoder.InputOffset():])) != "}" {
		return nil, errSyntax
	}
	return names, nil
}

func modelsInForm(body []byte, boundary string) ([]string, error) {
	errSyntax := errors.New("the multipart form is malformed")
	// A JSON object could precede the first part.
	if !bytes.HasPrefix(bytes.TrimSpace(body), []byte("--"+boundary)) {
		return nil, errSyntax
	}
	reader := multipart.NewReader(bytes.NewReader(body), boundary)
	var names []string
	for {
		part, err := reader.NextRawPart()
		if err == io.EOF {
			return names, nil
		}
		if err != nil {
			return nil, errSyntax
		}
		if !hasOneName(part) {
			return nil, errSyntax
		}
		if !strings.EqualFold(part.FormName(), modelMember) {
			continue
		}
		// The further byte keeps a longer name from matching a model.
		name, err := io.ReadAll(io.LimitReader(part, nameBytesMax+1))
		if err != nil {
			return nil, errSyntax
		}
		names = append(names, string(name))
	}
}

// dispositionBytesMax bounds a part's Content-Disposition, whose parsed parameters take many times their size.
const dispositionBytesMax = 16 << 10

// hasOneName reports whether all servers find the same name for a part. Only some know the syntax name*=.
func hasOneName(part *multipart.Part) bool {
	dispositions := part.Header["Content-Disposition"]
	if len(dispositions) != 1 || len(dispositions[0]) > dispositionBytesMax {
		return false
	}
	if part.FormName() == "" {
		return false
	}
	text := strings.ToLower(dispositions[0])
	return strings.Count(text, "name*") == strings.Count(text, "filename*")
}
