// SPDX-License-Identifier: Apache-2.0

// This file encodes and decodes the subjects and payloads of the job protocol.

package ringpost

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
)

const (
	commandPrefix = "$RP.C."
	eventPrefix   = "$RP.E."
	publishPrefix = "$RP.PUB"
	taskPrefix    = "$RP.TASK."
	lengthBytes   = 4 // of the length before a chunk
)

// tokens is the part of a subject that has not been read yet.
type tokens string

func (t *tokens) word() string {
	word, rest, _ := strings.Cut(string(*t), ".")
	*t = tokens(rest)
	return word
}

// number returns 0 if the next token is missing or is no number.
func (t *tokens) number() uint64 {
	n, _ := strconv.ParseUint(t.word(), 10, 64)
	return n
}

// appendEscaped appends a queue's name or an error code in the form that a subject allows.
func appendEscaped(subject []byte, name string) []byte {
	for i := range len(name) {
		b := name[i]
		leavesEmptyToken := b == '.' && (i == 0 || i == len(name)-1 || name[i-1] == '.')
		if b <= ' ' || b > '~' || b == '%' || b == '*' || b == '>' || leavesEmptyToken {
			subject = fmt.Appendf(subject, "%%%02X", b)
		} else {
			subject = append(subject, b)
		}
	}
	return subject
}

// cutChunk splits a payload after its first chunk, which is preceded by its length. ok is false if the payload is too short.
func cutChunk(payload []byte) (chunk, rest []byte, ok bool) {
	if len(payload) < lengthBytes {
		return nil, nil, false
	}
	length, payload := binary.BigEndian.Uint32(payload), payload[lengthBytes:]
	if uint64(length) > uint64(len(payload)) {
		return nil, nil, false
	}
	return payload[:length:length], payload[length:], true
}

// headerBytes returns the size of a NATS header block.
func headerBytes(header Header) int {
	if len(header) == 0 {
		return 0
	}
	size := len("NATS/1.0\r\n\r\n")
	for name, values := range header {
		for _, value := range values {
			size += len(name) + len(value) + len(": \r\n")
		}
	}
	return size
}

// checkSize refuses data that a node would not take.
func checkSize(what string, size, limit int) error {
	if size > limit {
		return errorf(CodeTooLarge, "%s has %d bytes, but the limit is %d; send less, or raise limits.message_bytes",
			what, size, limit)
	}
	return nil
}
