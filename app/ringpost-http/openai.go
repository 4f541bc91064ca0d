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
	"strings"

	"ringpost"
)

const modelMember = "model"

// routeByModel handles the paths of --path.
func (x *exchange) routeByModel(target string) error {
	job, err := x.readRelayed(target, "")
	if err != nil {
		return err
	}
	models := x.door.currentModels()
	name, err := modelOf(x.request.Header, job.body, x.impliedModel(models))
	if err != nil {
		return refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument, "%v; this path needs one model, in JSON or in a form", err)
	}
	if namesOtherModel(x.request.URL.RawQuery, name) {
		return refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument, "the query and the body name different models")
	}
	selected, exists := models.find(name)
	if !exists {
		return errUnknownModel(name)
	}
	if err := x.selectQueue(selected.Queue); err != nil {
		return err
	}
	x.isIdempotent = selected.IsIdempotent
	if selected.HasAffinity && x.key.MayUseAffinity && !job.hasAffinity {
		if conversation := conversationOf(x.key.Name, job.body); conversation != "" {
			job.options = append(job.options, ringpost.WithAffinity(conversation))
		}
	}
	return x.offer(job, x.relay)
}

// impliedModel returns the model of a request whose body names none, or "". The key plays no part, so that a client does
// not break when its key gains a queue.
func (x *exchange) impliedModel(models modelList) string {
	name := x.request.URL.Query().Get(modelMember)
	if name == "" && len(models) == 1 {
		return models[0].Name
	}
	return name
}

// expectedQueue returns the queue that a request will select if its body begins with these bytes, or "" if only the rest
// of the body can tell. The result decides only where the body waits for memory.
func (x *exchange) expectedQueue(beginning []byte) string {
	models := x.door.currentModels()
	if queue := models.onlyQueue(x.key); queue != "" {
		return queue
	}
	// The error is that the body is incomplete. modelOf checks the whole body later.
	names, _ := modelsInBody(x.request.Header, beginning)
	expected, exists := models.find(cmp.Or(append(names, x.impliedModel(models))...))
	if !exists || !x.key.mayUse(expected.Queue) {
		return ""
	}
	return expected.Queue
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
	names, err := modelsInBody(header, body)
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

// modelsInBody returns the models that a body names. After an error, the result has the models before the faulty place.
func modelsInBody(header http.Header, body []byte) ([]string, error) {
	contentType := header.Get("Content-Type")
	// Any other type may be JSON, because curl sends JSON as a form by default.
	mediaType, parameters, _ := mime.ParseMediaType(contentType)
	switch {
	case mediaType == "multipart/form-data":
		return modelsInForm(body, parameters["boundary"])
	case strings.Contains(strings.ToLower(contentType), "multipart"):
		return nil, errors.New("the content type is not a valid multipart/form-data")
	case mayBeJSON(body):
		return modelsInJSON(body)
	default:
		return nil, nil
	}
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
			return names, errSyntax
		}
		if member, _ := token.(string); !strings.EqualFold(member, modelMember) {
			if decoder.Decode(&ignored{}) != nil {
				return names, errSyntax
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
		return names, errSyntax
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
			return names, errSyntax
		}
		if !hasOneName(part) {
			return names, errSyntax
		}
		if !strings.EqualFold(part.FormName(), modelMember) {
			continue
		}
		// The further byte keeps a longer name from matching a model.
		name, err := io.ReadAll(io.LimitReader(part, nameBytesMax+1))
		if err != nil {
			return names, errSyntax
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
