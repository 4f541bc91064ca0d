// SPDX-License-Identifier: Apache-2.0

// This file applies the marshalers of encoding/json and of the package encoding.

package codec

import (
	"bytes"
	"encoding"
	"encoding/json"
	"reflect"
	"sync"
	"unicode/utf8"
)

// has reports whether a pointer to a type has an interface.
func has[Interface any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[Interface]())
}

func hasMarshaler(t reflect.Type) bool {
	return has[json.Marshaler](t) || has[encoding.TextMarshaler](t)
}

func hasUnmarshaler(t reflect.Type) bool {
	return has[json.Unmarshaler](t) || has[encoding.TextUnmarshaler](t)
}

// withMarshalers returns a codec that uses a type's methods, and its kind for a direction without a method.
func (b builder) withMarshalers(t reflect.Type) (Codec, *Error) {
	if !hasMarshaler(t) && !hasUnmarshaler(t) {
		return b.byKind(t)
	}
	// A type with a method for one direction may be used only in that one, so the other fails only at its use.
	plain := sync.OnceValues(func() (Codec, *Error) { return builder{}.byKind(t) })
	c := Codec{
		write: func(w *writer, v reflect.Value) *Error {
			if c, err := plain(); err == nil {
				return c.write(w, v)
			}
			return errorf("has the type %v, which needs a method MarshalJSON", t)
		},
		read: func(r *reader, v reflect.Value) *Error {
			if c, err := plain(); err == nil {
				return c.read(r, v)
			}
			return errorf("has the type %v, which needs a method UnmarshalJSON", t)
		},
	}
	if has[json.Marshaler](t) {
		c.write = writeMarshaler
	} else if has[encoding.TextMarshaler](t) {
		c.write = writeText
	}
	if has[json.Unmarshaler](t) {
		c.read = readUnmarshaler
	} else if has[encoding.TextUnmarshaler](t) {
		c.read = readText
	}
	return c, nil
}

func writeMarshaler(w *writer, v reflect.Value) *Error {
	text, err := addressOf(v).Interface().(json.Marshaler).MarshalJSON()
	// A tab in the text would pass for a mark.
	compact := bytes.NewBuffer(w.out)
	if err == nil {
		err = json.Compact(compact, text)
	}
	if err != nil {
		return errorf("cannot be marshalled: %v", err)
	}
	if !utf8.Valid(text) {
		return errorf("is marshalled to invalid UTF-8")
	}
	w.out = compact.Bytes()
	return nil
}

func readUnmarshaler(r *reader, v reflect.Value) *Error {
	r.peek()
	start := r.at
	if err := r.skip(); err != nil {
		return err
	}
	if err := v.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(r.data[start:r.at:r.at]); err != nil {
		return errorf("cannot be unmarshalled: %v", err)
	}
	return nil
}

func writeText(w *writer, v reflect.Value) *Error {
	text, err := textOf(v)
	if err != nil {
		return err
	}
	return w.string(text)
}

func textOf(v reflect.Value) (string, *Error) {
	text, err := addressOf(v).Interface().(encoding.TextMarshaler).MarshalText()
	if err != nil {
		return "", errorf("cannot be marshalled: %v", err)
	}
	return string(text), nil
}

func readText(r *reader, v reflect.Value) *Error {
	text, err := r.string("a string")
	if err != nil {
		return err
	}
	return setText(v, text)
}

func setText(v reflect.Value, text []byte) *Error {
	if err := v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText(text); err != nil {
		return errorf("cannot be unmarshalled: %v", err)
	}
	return nil
}
