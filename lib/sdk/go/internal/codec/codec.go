// SPDX-License-Identifier: Apache-2.0

// Package codec converts the arguments and results of functions to and from the JSON of proto/function-calls.md.
//
// The package follows the tags and marshalers of encoding/json. That package cannot do the work, because it writes bytes and
// durations in forms that other languages misread, refuses NaN, and changes or drops what does not fit without an error.
package codec

import (
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// A Codec converts the values of one type. Any goroutine may use a Codec.
type Codec struct {
	write func(*writer, reflect.Value) *Error
	// read gets an addressable value.
	read func(*reader, reflect.Value) *Error
	// record is nil unless the type is a struct that travels as its fields.
	record  *record
	isBytes bool
}

// An Error describes a value that does not fit its type. The text names the field, and does not show the value.
type Error struct {
	// IsUnknown marks a field that a later version of the type may have.
	IsUnknown bool
	path      []string // from the innermost field outwards
	text      string
}

const pathShownMax = 12

func (e *Error) Error() string {
	path := slices.Clone(e.path[max(0, len(e.path)-pathShownMax):])
	slices.Reverse(path)
	if len(path) == 0 {
		return "the data " + e.text
	}
	return strings.Join(path, ".") + " " + e.text
}

// In adds the name of the field that has the value, and returns the error.
func (e *Error) In(field string) *Error {
	e.path = append(e.path, field)
	return e
}

func errorf(format string, args ...any) *Error { return &Error{text: fmt.Sprintf(format, args...)} }

var codecs sync.Map // from reflect.Type to *Codec

// For returns the codec of a type, or an error if the type has a part that JSON cannot carry, such as a channel.
func For(t reflect.Type) (*Codec, *Error) {
	if known, ok := codecs.Load(t); ok {
		return known.(*Codec), nil
	}
	made := builder{}
	c, err := made.codecOf(t)
	if err != nil {
		return nil, err
	}
	for t, c := range made {
		codecs.Store(t, c)
	}
	return c, nil
}

// IsBytes reports whether the type is a slice of bytes without a marshaler.
func (c *Codec) IsBytes() bool { return c.isBytes }

// IsRecord reports whether the type is a struct without a marshaler.
func (c *Codec) IsRecord() bool { return c.record != nil }

// Encode returns the JSON of a value.
func (c *Codec) Encode(value reflect.Value) ([]byte, *Error) {
	const usualBytes = 256
	w := writer{out: make([]byte, 0, usualBytes)}
	if err := c.write(&w, value); err != nil {
		return nil, err
	}
	return w.out, nil
}

// Decode reads JSON into an addressable zero value, and ignores the fields that the type lacks.
func (c *Codec) Decode(data []byte, value reflect.Value) *Error {
	r := reader{data: data}
	if err := c.read(&r, value); err != nil {
		return err
	}
	return r.end()
}

// A builder has the codecs that one call of For has begun. A recursive type finds its own codec there.
type builder map[reflect.Type]*Codec

func (b builder) codecOf(t reflect.Type) (*Codec, *Error) {
	if c := b[t]; c != nil {
		return c, nil
	}
	c := &Codec{}
	b[t] = c
	var err *Error
	switch t {
	case reflect.TypeFor[time.Duration]():
		*c = Codec{write: writeDuration, read: readDuration}
	case reflect.TypeFor[time.Time]():
		*c = Codec{write: writeTime, read: readTime}
	case reflect.TypeFor[big.Int]():
		*c = Codec{write: writeBigInt, read: readBigInt}
	case numberType:
		*c = Codec{write: writeNumber, read: readNumber}
	default:
		*c, err = b.withMarshalers(t)
	}
	return c, err
}

// byKind returns the codec that a type has without its marshalers.
func (b builder) byKind(t reflect.Type) (Codec, *Error) {
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Bool:
		return Codec{write: writeBool, read: readBool}, nil
	case zero.CanInt(), zero.CanUint():
		return Codec{write: writeInteger, read: readInteger}, nil
	case zero.CanFloat():
		return Codec{write: writeFloat, read: readFloat}, nil
	case t.Kind() == reflect.String:
		return Codec{write: writeString, read: readString}, nil
	case t.Kind() == reflect.Interface:
		return Codec{write: writeInterface, read: readInterface}, nil
	case t.Kind() == reflect.Pointer:
		element, err := b.codecOf(t.Elem())
		return pointerTo(element), err
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return b.listOf(t)
	case t.Kind() == reflect.Map:
		return b.mapOf(t)
	case t.Kind() == reflect.Struct:
		return b.structOf(t)
	}
	return Codec{}, errorf("has the type %v, which JSON cannot carry; use another type, or the tag `json:\"-\"`", t)
}

// addressOf returns a pointer to a value, or to a copy of a value that has no address.
func addressOf(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v.Addr()
	}
	pointer := reflect.New(v.Type())
	pointer.Elem().Set(v)
	return pointer
}
