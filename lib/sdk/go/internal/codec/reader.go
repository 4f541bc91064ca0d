// SPDX-License-Identifier: Apache-2.0

// This file reads the tokens of JSON.

package codec

import (
	"bytes"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// The short escapes of a string, and the bytes for which they stand.
const escapeLetters, escapedBytes = `"\/bfnrt`, "\"\\/\b\f\n\r\t"

// depthMax is also the limit of the Python SDK's parser.
const depthMax = 200

type reader struct {
	data  []byte
	at    int
	depth int
	// isExact makes an unknown field an error, unless the sender has marked the field as unset.
	isExact bool
	// allowsMissing lets an object lack required fields, during the search for an unknown field.
	allowsMissing bool
}

// peek skips white space, and returns the next byte, or 0 at the end.
func (r *reader) peek() byte {
	for ; r.at < len(r.data); r.at++ {
		if b := r.data[r.at]; b != ' ' && b != '\t' && b != '\n' && b != '\r' {
			return b
		}
	}
	return 0
}

// take consumes a token if that token comes next.
func (r *reader) take(token string) bool {
	return r.peek() == token[0] && r.takeHere(token)
}

// takeHere works as take, but skips no white space.
func (r *reader) takeHere(token string) bool {
	end := r.at + len(token)
	if end > len(r.data) || string(r.data[r.at:end]) != token {
		return false
	}
	r.at = end
	return true
}

func (r *reader) end() *Error {
	if r.peek(); r.at < len(r.data) {
		return r.syntaxError()
	}
	return nil
}

func (r *reader) syntaxError() *Error { return errorf("is not valid JSON at byte %d", r.at) }

// mismatch returns the error for a next value that is not of the wanted kind.
func (r *reader) mismatch(wanted string) *Error {
	if r.take("null") {
		return errorf("is null, but must be %s; give the field a pointer type to accept null", wanted)
	}
	return errorf("must be %s", wanted)
}

// number returns the text of a number, or nil, without consuming anything, if no number comes next.
func (r *reader) number() []byte {
	r.peek()
	start := r.at
	r.takeHere("-")
	isValid := r.takeHere("0") || r.takeDigits()
	if isValid && r.takeHere(".") {
		isValid = r.takeDigits()
	}
	if isValid && (r.takeHere("e") || r.takeHere("E")) {
		if !r.takeHere("+") {
			r.takeHere("-")
		}
		isValid = r.takeDigits()
	}
	if !isValid {
		r.at = start
		return nil
	}
	return r.data[start:r.at]
}

func (r *reader) takeDigits() bool {
	start := r.at
	for r.at < len(r.data) && r.data[r.at] >= '0' && r.data[r.at] <= '9' {
		r.at++
	}
	return r.at > start
}

// string returns the content of a string, which may refer to the input. `wanted` describes the string for an error.
func (r *reader) string(wanted string) ([]byte, *Error) {
	if !r.take(`"`) {
		return nil, r.mismatch(wanted)
	}
	var unescaped []byte
	for {
		rest, length := r.data[r.at:], 0
		for length < len(rest) && rest[length] >= ' ' && rest[length] != '"' && rest[length] != '\\' {
			length++
		}
		text := rest[:length]
		if !utf8.Valid(text) {
			return nil, errorf("is not valid UTF-8; send it as bytes")
		}
		r.at += length
		if r.takeHere(`"`) {
			if unescaped != nil {
				text = append(unescaped, text...)
			}
			return text, nil
		}
		character, isValid := r.escape()
		if !isValid {
			return nil, r.syntaxError()
		}
		unescaped = utf8.AppendRune(append(unescaped, text...), character)
	}
}

func (r *reader) escape() (character rune, isValid bool) {
	if character, isValid = r.unicodeEscape(); isValid {
		if !utf16.IsSurrogate(character) {
			return character, true
		}
		second, _ := r.unicodeEscape()
		character = utf16.DecodeRune(character, second)
		return character, character != utf8.RuneError
	}
	if !r.takeHere(`\`) || r.at == len(r.data) {
		return 0, false
	}
	short := strings.IndexByte(escapeLetters, r.data[r.at])
	if short < 0 {
		return 0, false
	}
	r.at++
	return rune(escapedBytes[short]), true
}

func (r *reader) unicodeEscape() (unit rune, isValid bool) {
	const length = len(`\u0000`)
	rest := r.data[r.at:]
	if len(rest) < length || !bytes.HasPrefix(rest, []byte(`\u`)) {
		return 0, false
	}
	number, err := strconv.ParseUint(string(rest[2:length]), 16, 16)
	if err != nil {
		return 0, false
	}
	r.at += length
	return rune(number), true
}

// tagged returns the string of an object whose only key is the tag, and consumes nothing if another value comes next.
func (r *reader) tagged(tag string) (text []byte, isTagged bool) {
	start := r.at
	if r.take("{") && r.take(`"`) && r.takeHere(tag) && r.takeHere(`"`) && r.take(":") {
		if text, err := r.string("a string"); err == nil && r.take("}") {
			return text, true
		}
	}
	r.at = start
	return nil, false
}

// sequence calls `element` for each part between two brackets.
func (r *reader) sequence(open, close, wanted string, element func() *Error) *Error {
	if !r.take(open) {
		return r.mismatch(wanted)
	}
	if r.depth == depthMax {
		return errorf("is nested more than %d levels deep; send a flatter value", depthMax)
	}
	start := r.at
	if r.take(close) {
		return nil
	}
	r.at = start // The white space may be a mark.
	r.depth++
	for isFirst := true; isFirst || r.take(","); isFirst = false {
		if err := element(); err != nil {
			return err
		}
	}
	r.depth--
	if !r.take(close) {
		return r.syntaxError()
	}
	return nil
}

// array calls `element` to read each element.
func (r *reader) array(element func() *Error) *Error {
	index := 0
	return r.sequence("[", "]", "a list", func() *Error {
		if err := element(); err != nil {
			return err.In(strconv.Itoa(index))
		}
		index++
		return nil
	})
}

// object calls `member` to read the value of each member. A single tab precedes the members that the sender has not set.
func (r *reader) object(member func(key []byte, isUnset bool) *Error) *Error {
	isUnset := false
	return r.sequence("{", "}", "an object", func() *Error {
		isUnset = isUnset || bytes.HasPrefix(r.data[r.at:], []byte("\t\""))
		if r.peek() != '"' {
			return r.syntaxError()
		}
		key, err := r.string("a string")
		if err != nil {
			return err
		}
		if !r.take(":") {
			return r.syntaxError()
		}
		if err := member(key, isUnset); err != nil {
			return err.In(shownKey(string(key)))
		}
		return nil
	})
}

// shownKey returns a key as an error shows it.
func shownKey(key string) string {
	const shownBytesMax = 100
	return strings.ToValidUTF8(key[:min(len(key), shownBytesMax)], "")
}

// skip consumes a value of any kind.
func (r *reader) skip() *Error {
	switch r.peek() {
	case '{':
		return r.object(func([]byte, bool) *Error { return r.skip() })
	case '[':
		return r.array(r.skip)
	case '"':
		_, err := r.string("a string")
		return err
	}
	if r.take("true") || r.take("false") || r.take("null") || r.number() != nil {
		return nil
	}
	return r.syntaxError()
}
