// SPDX-License-Identifier: Apache-2.0

// This file reads the file of API keys, and finds the key of a request.

package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

const (
	secretBytesMin = 16
	priorityMax    = 9
	allQueues      = "*"
	exampleEntry   = `- {name: acme, key: KEY, queues: ["*"], group: acme, priorities: [0]}`
)

// keyFields are the fields in which clients send a key. With --keys, no worker gets any of them.
var keyFields = []string{"Authorization", "X-Api-Key", "Api-Key"}

// variableName matches the other forms in which people write a variable in place of a key.
var variableName = regexp.MustCompile(`^(\$[A-Z_][A-Z0-9_]*|%[A-Z_][A-Z0-9_]*%|<[\w -]+>)$`)

// An apiKey is an entry of the file.
type apiKey struct {
	Name   string   `yaml:"name"` // for logs and metrics. Two entries share a name while a key is being replaced.
	Secret string   `yaml:"key"`
	Group  string   `yaml:"group"`
	Queues []string `yaml:"queues"`
	// A request may choose one of these priorities, and the first is the default. An empty list leaves the queue's default.
	Priorities []int `yaml:"priorities"`
	// With affinity, a client could aim failing requests at one healthy server after the other, and so have them ejected.
	MayUseAffinity bool `yaml:"affinity"`
}

// anonymous stands for every client of a front door without keys. Such a client chooses its own group and priority.
var anonymous = &apiKey{Queues: []string{allQueues}, MayUseAffinity: true}

// A keyring finds keys by the hashes of their secrets, so the time of a lookup reveals nothing about a secret.
type keyring map[[sha256.Size]byte]*apiKey

// parseKeys converts the content of one file.
func parseKeys(contents [][]byte) (*keyring, error) {
	keys, err := decodeEntries[apiKey](contents[0], exampleEntry)
	if err != nil {
		return nil, err
	}
	if len(keys) == 0 {
		slog.Warn("the file of --keys has no API key, so all clients are refused; add an entry to admit a client")
	}
	ring := keyring{}
	for i, key := range keys {
		if err := key.complete(); err != nil {
			return nil, fmt.Errorf("entry %d: %w", i+1, err)
		}
		// An error would leave the previous file in force, and so keep the queue that the key has just lost.
		if len(key.Queues) == 0 {
			slog.Warn(`an API key may use no queue; list its queues, or write ["*"] for all`, "name", key.Name)
		}
		hash := sha256.Sum256([]byte(key.Secret))
		if earlier := ring[hash]; earlier != nil {
			return nil, fmt.Errorf("entry %d has the same key as %q; give each entry its own key", i+1, earlier.Name)
		}
		ring[hash] = key
	}
	return &ring, nil
}

// complete validates an entry, and fills in its default.
func (k *apiKey) complete() error {
	if k == nil || k.Name == "" {
		return fmt.Errorf("name is missing; write an entry such as: %s", exampleEntry)
	}
	k.Group = cmp.Or(k.Group, k.Name)
	isInvalidPriority := func(priority int) bool { return priority < 0 || priority > priorityMax }
	switch {
	case !isLabel(k.Name) || !isLabel(k.Group):
		return fmt.Errorf("name and group must have at most %d visible ASCII characters", nameBytesMax)
	case placeholder.MatchString(k.Secret) || variableName.MatchString(k.Secret):
		return errors.New("key is a placeholder, which nothing replaces and anybody can guess; write the key itself")
	case len(k.Secret) < secretBytesMin || !isLabel(k.Secret):
		return fmt.Errorf("key must have %d to %d visible ASCII characters; make one with 'openssl rand -hex 24'",
			secretBytesMin, nameBytesMax)
	case slices.ContainsFunc(k.Priorities, isInvalidPriority):
		return fmt.Errorf("priorities must be from 0 to %d", priorityMax)
	}
	return nil
}

func isLabel(text string) bool {
	return len(text) <= nameBytesMax && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

func (k *apiKey) mayUse(queue string) bool {
	return slices.Contains(k.Queues, queue) || slices.Contains(k.Queues, allQueues)
}

var errRevoked = refuse(http.StatusUnauthorized, codeUnauthenticated,
	"the API key has lost its right to the queue during the request; ask for a new key")

// stillAllows reports whether a key from an earlier keyring has kept its name and its right to a queue.
func (ring keyring) stillAllows(earlier *apiKey, queue string) bool {
	key := ring[sha256.Sum256([]byte(earlier.Secret))]
	return key != nil && key.Name == earlier.Name && key.mayUse(queue)
}

// isRevoked reports whether the request's key has lost the request's queue since the authentication.
func (x *exchange) isRevoked() bool {
	return x.door.keys != nil && !x.door.keys.Load().stillAllows(x.key, x.queue)
}

// untilRevoked returns a context that ends with the cause errRevoked when the request's key loses the request's queue. If
// that has happened already, as during an upload, the context has ended on return, so that nothing is submitted.
func (x *exchange) untilRevoked(parent context.Context) (ctx context.Context, release func()) {
	keys, key, queue := x.door.keys, x.key, x.queue
	if keys == nil {
		return parent, func() {}
	}
	ctx, cancel := context.WithCancelCause(parent)
	if x.isRevoked() {
		cancel(errRevoked)
	}
	go func() {
		for ctx.Err() == nil {
			replaced := *keys.replaced.Load()
			if !keys.Load().stillAllows(key, queue) {
				cancel(errRevoked)
			}
			select {
			case <-replaced:
			case <-ctx.Done():
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// authenticate returns the key of a request, and removes the fields that can have a key.
func (ring keyring) authenticate(header http.Header) (*apiKey, error) {
	var key *apiKey
	for _, name := range keyFields {
		secret := header.Get(name)
		delete(header, name)
		if scheme, token, ok := strings.Cut(secret, " "); ok && strings.EqualFold(scheme, "Bearer") {
			secret = strings.TrimSpace(token)
		}
		if key == nil && secret != "" {
			key = ring[sha256.Sum256([]byte(secret))]
		}
	}
	if key == nil {
		return nil, refuse(http.StatusUnauthorized, codeUnauthenticated,
			"the API key is missing or unknown; send the header 'Authorization: Bearer KEY'")
	}
	// Some clients repeat their key in the field of another vendor.
	hasSecret := func(value string) bool { return strings.Contains(value, key.Secret) }
	maps.DeleteFunc(header, func(_ string, values []string) bool { return slices.ContainsFunc(values, hasSecret) })
	return key, nil
}
