// SPDX-License-Identifier: Apache-2.0

// This file converts pointers, interfaces, slices, arrays and maps.

package codec

import (
	"encoding"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

func pointerTo(element *Codec) Codec {
	write := func(w *writer, v reflect.Value) *Error {
		if v.IsNil() {
			w.raw("null")
			return nil
		}
		return w.part(element, v.Elem())
	}
	read := func(r *reader, v reflect.Value) *Error {
		if r.take("null") {
			return nil
		}
		if err := allocate(v); err != nil {
			return err
		}
		return element.read(r, v.Elem())
	}
	return Codec{write: write, read: read}
}

// allocate gives a nil pointer a zero value.
func allocate(pointer reflect.Value) *Error {
	if !pointer.IsNil() {
		return nil
	}
	if !pointer.CanSet() {
		return errorf("is behind an embedded pointer to the unexported type %v; embed the struct itself", pointer.Type().Elem())
	}
	pointer.Set(reflect.New(pointer.Type().Elem()))
	return nil
}

func writeInterface(w *writer, v reflect.Value) *Error {
	if v.IsNil() {
		w.raw("null")
		return nil
	}
	c, err := For(v.Elem().Type())
	if err != nil {
		return err
	}
	return w.part(c, v.Elem())
}

func readInterface(r *reader, v reflect.Value) *Error {
	if r.take("null") {
		return nil
	}
	if v.NumMethod() > 0 {
		return errorf("has the interface type %v, which does not tell what to read; use a concrete type", v.Type())
	}
	value := reflect.New(typeOfNext(*r)).Elem()
	c, err := For(value.Type())
	if err == nil {
		err = c.read(r, value)
	}
	v.Set(value)
	return err
}

// typeOfNext returns the type that holds the next value without a loss. The function consumes only its copy of the reader.
func typeOfNext(r reader) reflect.Type {
	switch r.peek() {
	case '"':
		return reflect.TypeFor[string]()
	case 't', 'f':
		return reflect.TypeFor[bool]()
	case '[':
		return reflect.TypeFor[[]any]()
	case '{':
		if _, isBytes := r.tagged(bytesTag); isBytes {
			return reflect.TypeFor[[]byte]()
		}
		if _, isFloat := r.tagged(floatTag); isFloat {
			return reflect.TypeFor[float64]()
		}
		return reflect.TypeFor[map[string]any]()
	}
	number := r.number()
	if number == nil || !isInteger(number) {
		return reflect.TypeFor[float64]()
	}
	if _, err := strconv.ParseInt(string(number), 10, 64); err != nil {
		return reflect.TypeFor[*big.Int]()
	}
	return reflect.TypeFor[int64]()
}

// listOf returns the codec of a slice or an array. A nil slice is an empty list.
func (b builder) listOf(t reflect.Type) (Codec, *Error) {
	isSlice := t.Kind() == reflect.Slice
	if t.Elem().Kind() == reflect.Uint8 && !hasMarshaler(t.Elem()) && !hasUnmarshaler(t.Elem()) {
		return Codec{write: writeBytes, read: readBytes, isBytes: isSlice}, nil
	}
	element, err := b.codecOf(t.Elem())
	write := func(w *writer, v reflect.Value) *Error {
		open := len(w.out)
		w.raw("[")
		for i := range v.Len() {
			w.separate(open)
			if err := w.part(element, v.Index(i)); err != nil {
				return err.In(strconv.Itoa(i))
			}
		}
		w.raw("]")
		return nil
	}
	read := func(r *reader, v reflect.Value) *Error {
		if isSlice {
			return readSlice(r, v, element)
		}
		return readArray(r, v, element)
	}
	return Codec{write: write, read: read}, err
}

func readSlice(r *reader, v reflect.Value, element *Codec) *Error {
	if r.take("null") {
		return nil
	}
	v.SetZero()
	err := r.array(func() *Error {
		length := v.Len()
		v.Grow(1)
		v.SetLen(length + 1)
		return element.read(r, v.Index(length))
	})
	if v.IsNil() {
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
	}
	return err
}

func readArray(r *reader, v reflect.Value, element *Codec) *Error {
	count := 0
	err := r.array(func() *Error {
		count++
		if count > v.Len() {
			return r.skip()
		}
		return element.read(r, v.Index(count-1))
	})
	if err == nil && count != v.Len() {
		return errorf("must have %d elements, but has %d", v.Len(), count)
	}
	return err
}

// mapOf returns the codec of a map. A nil map is an empty object.
func (b builder) mapOf(t reflect.Type) (Codec, *Error) {
	key := reflect.Zero(t.Key())
	isText := has[encoding.TextMarshaler](t.Key()) && has[encoding.TextUnmarshaler](t.Key())
	isNumber := (key.CanInt() || key.CanUint()) && t.Key() != reflect.TypeFor[time.Duration]()
	if key.Kind() != reflect.String && !isText && !isNumber {
		return Codec{}, errorf("has keys of the type %v; use strings, integers, or a type with MarshalText and UnmarshalText", t.Key())
	}
	element, err := b.codecOf(t.Elem())
	m := mapCodec{element: element, hasTextKeys: isText}
	return Codec{write: m.write, read: m.read}, err
}

type mapCodec struct {
	element     *Codec
	hasTextKeys bool
}

type entry struct {
	key   string
	value reflect.Value
}

// write sorts the keys, so that equal maps have equal JSON.
func (m mapCodec) write(w *writer, v reflect.Value) *Error {
	entries := make([]entry, 0, v.Len())
	for key, value := range v.Seq2() {
		text, err := m.textOfKey(key)
		if err != nil {
			return err
		}
		entries = append(entries, entry{text, value})
	}
	slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.key, b.key) })
	if len(entries) == 1 && looksLikeTag(entries[0].key) {
		entries[0].key = "$" + entries[0].key
	}
	open := len(w.out)
	w.raw("{")
	for i, e := range entries {
		if i > 0 && e.key == entries[i-1].key {
			return errorf("has two keys that would become one; give each key its own text")
		}
		w.separate(open)
		if w.string(e.key) != nil {
			return errorf("has a key that is not valid UTF-8")
		}
		w.raw(":")
		if err := w.part(m.element, e.value); err != nil {
			return err.In(shownKey(e.key))
		}
	}
	w.raw("}")
	return nil
}

func (m mapCodec) textOfKey(key reflect.Value) (string, *Error) {
	switch {
	case key.Kind() == reflect.String: // As in encoding/json, the kind wins over a marshaler.
		return key.String(), nil
	case m.hasTextKeys:
		return textOf(key)
	case key.CanInt():
		return strconv.FormatInt(key.Int(), 10), nil
	default:
		return strconv.FormatUint(key.Uint(), 10), nil
	}
}

func (m mapCodec) read(r *reader, v reflect.Value) *Error {
	if r.take("null") {
		return nil
	}
	v.Set(reflect.MakeMap(v.Type()))
	key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
	isFirst := true
	return r.object(func(text []byte, _ bool) *Error {
		value.SetZero()
		if err := m.element.read(r, value); err != nil {
			return err
		}
		if isFirst && r.peek() == '}' && looksLikeTag(string(text)) {
			if text[1] != '$' {
				return errorf("is a tag, but the field has a map type")
			}
			text = text[1:]
		}
		isFirst = false
		if err := m.setKey(key, text); err != nil {
			return err
		}
		v.SetMapIndex(key, value)
		return nil
	})
}

func (m mapCodec) setKey(key reflect.Value, text []byte) *Error {
	key.SetZero()
	switch {
	case m.hasTextKeys:
		return setText(key, text)
	case key.Kind() == reflect.String:
		key.SetString(string(text))
		return nil
	default:
		return setInteger(key, text)
	}
}
