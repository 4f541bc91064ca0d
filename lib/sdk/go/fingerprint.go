// SPDX-License-Identifier: Apache-2.0

// This file notices that the id of a submission belongs to a task with other data. docs/reference/tasks.md defines the
// fingerprint.

package ringpost

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

const fingerprintHeader = attributePrefix + "Fingerprint"

// fingerprintOf returns a number from 1 to 2^63.
func fingerprintOf(data []byte, header Header) uint64 {
	for name, values := range header {
		if strings.EqualFold(name, contentTypeHeader) && len(values) > 0 && strings.Contains(strings.ToLower(values[0]), jsonType) {
			data = sortedJSON(data)
		}
	}
	hash := sha256.Sum256(data)
	return binary.BigEndian.Uint64(hash[:])/2 + 1
}

// sortedJSON returns an object or an array in its normal form, and any other data as it is.
func sortedJSON(data []byte) []byte {
	if text := bytes.TrimSpace(data); !json.Valid(data) || text[0] != '{' && text[0] != '[' {
		return data
	}
	var value any
	var sorted bytes.Buffer
	decoder, encoder := json.NewDecoder(bytes.NewReader(data)), json.NewEncoder(&sorted)
	decoder.UseNumber()
	encoder.SetEscapeHTML(false)
	if decoder.Decode(&value) != nil || encoder.Encode(value) != nil {
		return data
	}
	return bytes.TrimSpace(sorted.Bytes())
}

// checkFingerprint fails if a known task has another fingerprint. A task without one passes.
func (t *Task) checkFingerprint(ctx context.Context, fingerprint uint64) error {
	status, err := t.Status(ctx)
	var refusal *JobError
	// The outcome may have expired since the submission.
	if errors.As(err, &refusal) && refusal.Code == CodeNotFound {
		return nil
	}
	if err != nil || status.Fingerprint == 0 || status.Fingerprint == fingerprint {
		return err
	}
	refusal = clientError(CodeIDReused,
		fmt.Sprintf("task %q already exists with other data; use another id, or forget that task first", t.Key()))
	refusal.TaskID, refusal.Task = t.ID, t
	return refusal
}
