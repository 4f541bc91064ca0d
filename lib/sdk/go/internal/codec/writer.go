// SPDX-License-Identifier: Apache-2.0

// This file writes the tokens of JSON.

package codec

import (
	"fmt"
	"reflect"
	"strings"
	"unicode/utf8"
)

// An object whose only key is a tag stands for a value that JSON lacks.
const (
	bytesTag = "$bytes"
	floatTag = "$float"
)

// nestingMax ends the walk of a value that contains itself.
const nestingMax = 1000

type writer struct {
	out     []byte
	nesting int
}

func (w *writer) raw(text string) { w.out = append(w.out, text...) }

// part writes a value within another one.
func (w *writer) part(c *Codec, v reflect.Value) *Error {
	if w.nesting == nestingMax {
		return errorf("contains itself, or is nested too deeply; send a flatter value")
	}
	w.nesting++
	err := c.write(w, v)
	w.nesting--
	return err
}

// separate writes a comma unless the output ends with the bracket that has the index `open`.
func (w *writer) separate(open int) {
	if len(w.out) > open+1 {
		w.raw(",")
	}
}

func (w *writer) string(text string) *Error {
	if !utf8.ValidString(text) {
		return errorf("is not valid UTF-8; send it as []byte")
	}
	w.raw(`"`)
	start := 0
	for i := range len(text) {
		b := text[i]
		if b >= ' ' && b != '"' && b != '\\' {
			continue
		}
		w.raw(text[start:i])
		start = i + 1
		if short := strings.IndexByte(escapedBytes, b); short >= 0 {
			w.out = append(w.out, '\\', escapeLetters[short])
		} else {
			w.out = fmt.Appendf(w.out, `\u%04x`, b)
		}
	}
	w.raw(text[start:])
	w.raw(`"`)
	return nil
}

// looksLikeTag reports whether a key is a tag, with any number of dollar signs.
func looksLikeTag(key string) bool {
	name := strings.TrimLeft(key, "$")
	return name != key && (name == bytesTag[1:] || name == floatTag[1:])
}
