// SPDX-License-Identifier: Apache-2.0

// This file has the models of --model and of the file of --models, and describes them under /v1/models.

package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
)

const (
	modelsPath   = "/v1/models"
	exampleModel = `- {name: org/large, queue: large, affinity: true, fields: {max_model_len: 32768}}`
)

// A model is a value of --model, or an entry of the file.
type model struct {
	Name         string         `yaml:"name"`
	Queue        string         `yaml:"queue"`
	HasAffinity  bool           `yaml:"affinity"` // See affinity.go.
	IsIdempotent bool           `yaml:"idempotent"`
	Fields       map[string]any `yaml:"fields"` // further members of the model's description
}

// A modelList never changes once the front door uses it. A reload replaces the whole list.
type modelList []model

// parseModels converts the values of --model.
func parseModels(texts []string) (modelList, error) {
	var models modelList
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
		if _, exists := models.find(name); exists {
			return nil, fmt.Errorf("--model names %q twice; give each model one queue", name)
		}
		models = append(models, model{Name: name, Queue: queue})
	}
	return models, nil
}

// withFile returns these models, followed by the models in the content of one file.
func (l modelList) withFile(contents [][]byte) (*modelList, error) {
	// A deployment that deletes or truncates the file by mistake must not stop every model.
	if len(contents[0]) == 0 {
		return nil, errors.New("the file is empty or missing; list the models, or write [] for none")
	}
	entries, err := decodeEntries[model](contents[0], exampleModel)
	if err != nil {
		return nil, err
	}
	models := slices.Clone(l)
	for i, entry := range entries {
		// An empty entry is what remains when its fields are commented out.
		if entry == nil {
			continue
		}
		if err := entry.complete(); err != nil {
			return nil, fmt.Errorf("entry %d: %w", i+1, err)
		}
		if _, exists := models.find(entry.Name); exists {
			return nil, fmt.Errorf("entry %d: an earlier entry or --model has the name %q too; name each model once", i+1, entry.Name)
		}
		models = append(models, *entry)
	}
	return &models, nil
}

// complete validates an entry, and fills in its default.
func (m *model) complete() error {
	if m.Name == "" || len(m.Name) > nameBytesMax {
		return fmt.Errorf("name must have 1 to %d bytes; write an entry such as: %s", nameBytesMax, exampleModel)
	}
	m.Queue = cmp.Or(m.Queue, m.Name)
	if err := checkName("queue name", m.Queue); err != nil {
		return fmt.Errorf("%w; give the entry another queue", err)
	}
	for _, own := range []string{"id", "object"} {
		if _, exists := m.Fields[own]; exists {
			return fmt.Errorf("the front door sets the field %q itself; remove that field", own)
		}
	}
	if _, err := json.Marshal(m.Fields); err != nil {
		return fmt.Errorf("the fields have no form in JSON (%w); use only finite numbers, and only strings as names", err)
	}
	return nil
}

func (l modelList) find(name string) (model, bool) {
	i := slices.IndexFunc(l, func(m model) bool { return m.Name == name })
	if i < 0 {
		return model{}, false
	}
	return l[i], true
}

func (l modelList) hasQueue(queue string) bool {
	return slices.ContainsFunc(l, func(m model) bool { return m.Queue == queue })
}

// onlyQueue returns the queue of all the models that a key may use, or "" unless there is exactly one such queue.
func (l modelList) onlyQueue(key *apiKey) string {
	only := ""
	for _, m := range l {
		if m.Queue == only || !key.mayUse(m.Queue) {
			continue
		}
		if only != "" {
			return ""
		}
		only = m.Queue
	}
	return only
}

func (m model) describe() map[string]any {
	description := map[string]any{"id": m.Name, "object": "model", "created": 0, "owned_by": "ringpost"}
	maps.Copy(description, m.Fields)
	return description
}

func errUnknownModel(name string) error {
	return refuse(http.StatusNotFound, codeNotFound,
		"the model %.100q is unknown; GET %s lists the models, which --model and --models set", name, modelsPath)
}

// serveModels describes one model, or lists the models that the key may use if the name is empty.
func (x *exchange) serveModels(name string) error {
	if x.request.Method != http.MethodGet && x.request.Method != http.MethodHead {
		return x.refuseMethod(http.MethodGet)
	}
	models := x.door.currentModels()
	if name != "" {
		selected, exists := models.find(name)
		if !exists || !x.key.mayUse(selected.Queue) {
			return errUnknownModel(name)
		}
		x.writeJSON(http.StatusOK, selected.describe())
		return nil
	}
	list := []any{}
	for _, m := range models {
		if x.key.mayUse(m.Queue) {
			list = append(list, m.describe())
		}
	}
	x.writeJSON(http.StatusOK, map[string]any{"object": "list", "data": list})
	return nil
}
