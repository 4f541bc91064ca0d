// SPDX-License-Identifier: Apache-2.0

// This file converts structs, and the arguments of a call, which are the fields of one struct.

package codec

import (
	"reflect"
	"strings"
)

// A record has the fields of a struct.
type record struct {
	fields []field
	// These maps have the indexes of the fields.
	byName, byLetters map[string]int
}

var separators = strings.NewReplacer("_", "", "-", "")

// lettersOf returns a name without its letter case, underscores and hyphens.
func lettersOf(name string) string { return strings.ToLower(separators.Replace(name)) }

func (b builder) structOf(t reflect.Type) (Codec, *Error) {
	fields, err := b.fieldsOf(t)
	s := &record{fields: fields, byName: map[string]int{}, byLetters: map[string]int{}}
	for i, f := range fields {
		s.byName[f.name], s.byLetters[lettersOf(f.name)] = i, i
	}
	read := func(r *reader, v reflect.Value) *Error { return s.read(r, v, false) }
	return Codec{write: s.write, read: read, record: s}, err
}

func (s *record) write(w *writer, v reflect.Value) *Error {
	open := len(w.out)
	w.raw("{")
	for i := range s.fields {
		f := &s.fields[i]
		value, nilEmbedding := v.FieldByIndexErr(f.index)
		if nilEmbedding != nil || f.omits(value) {
			continue
		}
		w.separate(open)
		w.raw(f.key)
		if err := f.codec.write(w, value); err != nil {
			return err.In(f.name)
		}
	}
	w.raw("}")
	return nil
}

// read reads an object. For the arguments of a call, an unknown member is always an error.
func (s *record) read(r *reader, v reflect.Value, isCall bool) *Error {
	const usualFieldsMax = 64
	isRead := append(make([]bool, 0, usualFieldsMax), make([]bool, len(s.fields))...)
	var unknown *Error
	var lookalikes map[int]string
	err := r.object(func(key []byte, isUnset bool) *Error {
		i, isKnown := s.byName[string(key)]
		if isKnown {
			isRead[i] = true
			place, err := s.fields[i].placeIn(v)
			if err != nil {
				return err
			}
			return s.fields[i].codec.read(r, place)
		}
		if i, isAlike := s.byLetters[lettersOf(string(key))]; isAlike {
			if lookalikes == nil {
				lookalikes = map[int]string{}
			}
			lookalikes[i] = string(key)
		}
		if unknown == nil && (isCall || r.isExact && !isUnset) {
			unknown = errorf("is unknown on this worker").In(shownKey(string(key)))
			unknown.IsUnknown = true
		}
		return r.skip()
	})
	if err != nil {
		return err
	}
	for i := 0; lookalikes != nil && i < len(s.fields); i++ {
		if key, isAlike := lookalikes[i]; isAlike && !isRead[i] {
			err := s.fields[i].misspelledAs(shownKey(key))
			// Between two versions of a function, the new spelling may be the intended one.
			err.IsUnknown = r.isExact
			return err
		}
	}
	if unknown != nil || r.allowsMissing {
		return unknown
	}
	return s.checkRequired(isRead)
}

// misspelledAs returns the error for a key that differs from the field's name only in letter case, underscores or hyphens.
func (f *field) misspelledAs(key string) *Error {
	if !f.isTagged {
		return errorf("is unknown, because the Go field %s has no name in a tag; give that field the tag `json:%q`",
			f.name, key).In(key)
	}
	return errorf("is unknown; spell it %q, or give that field the tag `json:%q`", f.name, key).In(key)
}

func (s *record) checkRequired(isRead []bool) *Error {
	for i := range s.fields {
		if f := &s.fields[i]; !isRead[i] && !f.isOptional {
			return errorf("is missing; send it, or give its Go field a pointer type or the option omitzero").In(f.name)
		}
	}
	return nil
}

// DecodeCall reads the JSON of a call into an addressable zero value of a type for which IsRecord or IsBytes is true. In an
// exact call, a field that the caller has set must be known at any depth.
func (c *Codec) DecodeCall(data []byte, arguments reflect.Value, isExact bool) *Error {
	if len(data) == 0 {
		data = []byte("{}")
	}
	err := c.readCall(reader{data: data, isExact: isExact}, arguments)
	if err == nil || err.IsUnknown {
		return err
	}
	// A newer version may have moved a missing field to another place, and a newer worker can then take the call.
	arguments.SetZero()
	if other := c.readCall(reader{data: data, isExact: isExact, allowsMissing: true}, arguments); other != nil && other.IsUnknown {
		return other
	}
	return err
}

func (c *Codec) readCall(r reader, arguments reflect.Value) *Error {
	var err *Error
	if c.isBytes {
		err = readOnlyArgument(&r, arguments)
	} else {
		err = c.record.read(&r, arguments, true)
	}
	if err != nil {
		return err
	}
	return r.end()
}

// readOnlyArgument reads a call of a function whose only parameter is bytes, and has no name.
func readOnlyArgument(r *reader, v reflect.Value) *Error {
	count := 0
	err := r.object(func([]byte, bool) *Error {
		count++
		if count > 1 {
			return &Error{IsUnknown: true, text: "is unknown on this worker, whose function has one argument"}
		}
		return readBytes(r, v)
	})
	if err == nil && count == 0 {
		return errorf("lacks the argument")
	}
	return err
}

// SetRawCall works as DecodeCall for a call whose data is its first argument.
func (c *Codec) SetRawCall(data []byte, arguments reflect.Value) *Error {
	if c.isBytes {
		arguments.SetBytes(data)
		return nil
	}
	fields := c.record.fields
	if len(fields) == 0 || !fields[0].codec.isBytes {
		return errorf("is bytes, but the first parameter is not; send the arguments as application/json")
	}
	place, err := fields[0].placeIn(arguments)
	if err != nil {
		return err
	}
	place.SetBytes(data)
	isRead := make([]bool, len(fields))
	isRead[0] = true
	return c.record.checkRequired(isRead)
}
