// SPDX-License-Identifier: Apache-2.0

// This file finds the fields of a struct and their options, by the rules of encoding/json.

package codec

import (
	"reflect"
	"slices"
	"strings"
	"time"
)

type field struct {
	name     string
	key      string // the name as JSON, with the colon
	index    []int  // as for reflect.Value.FieldByIndex
	typ      reflect.Type
	codec    *Codec
	isTagged bool
	// These are the options omitempty, omitzero and string.
	omitsEmpty, omitsZero, isQuoted bool
	// isOptional marks a field that an object may lack.
	isOptional bool
}

// fieldsOf returns the fields that travel, in the order of their declarations.
func (b builder) fieldsOf(t reflect.Type) ([]field, *Error) {
	all := declaredFields(t, field{}, nil)
	var fields []field
	for _, f := range all {
		if slices.ContainsFunc(all, func(other field) bool { return other.hides(f) }) {
			continue
		}
		// encoding/json would drop both.
		if slices.ContainsFunc(fields, func(other field) bool { return other.name == f.name }) {
			return nil, errorf("is the name of two fields of %v; give one of them another name in its tag", t).In(f.name)
		}
		var key writer
		if looksLikeTag(f.name) || key.string(f.name) != nil {
			return nil, errorf("cannot be the name of a field; give the field another name in its tag").In(f.name)
		}
		f.key = string(key.out) + ":"
		var err *Error
		if f.codec, err = b.codecOf(f.typ); err != nil {
			return nil, err.In(f.name)
		}
		if f.isQuoted {
			f.codec = quoted(f.codec)
		}
		fields = append(fields, f)
	}
	return fields, nil
}

// declaredFields returns the fields of a struct and of its embedded structs. `within` has the types around the struct.
func declaredFields(t reflect.Type, outer field, within []reflect.Type) (fields []field) {
	if slices.Contains(within, t) {
		return nil
	}
	for declared := range t.Fields() {
		tag, base := declared.Tag.Get("json"), declared.Type
		if base.Kind() == reflect.Pointer {
			base = base.Elem()
		}
		isEmbeddedStruct := declared.Anonymous && base.Kind() == reflect.Struct
		if tag == "-" || !declared.IsExported() && !isEmbeddedStruct {
			continue
		}
		words := strings.Split(tag, ",")
		name, options := words[0], words[1:]
		f := field{name: name, index: slices.Concat(outer.index, declared.Index), typ: declared.Type, isTagged: name != "",
			omitsEmpty: slices.Contains(options, "omitempty"), omitsZero: slices.Contains(options, "omitzero"),
			isQuoted: slices.Contains(options, "string") && canBeQuoted(base)}
		f.isOptional = outer.isOptional || f.omitsEmpty || f.omitsZero || base != declared.Type
		if isEmbeddedStruct && !f.isTagged {
			fields = append(fields, declaredFields(base, f, append(within, t))...)
			continue
		}
		if !f.isTagged {
			f.name = declared.Name
		}
		fields = append(fields, f)
	}
	return fields
}

func canBeQuoted(t reflect.Type) bool {
	zero := reflect.Zero(t)
	isScalar := zero.CanInt() || zero.CanUint() || zero.CanFloat() || t.Kind() == reflect.Bool || t.Kind() == reflect.String
	return isScalar && t != reflect.TypeFor[time.Duration]() && !hasMarshaler(t)
}

// hides reports whether a field takes the name of another one: the shallower field wins, and then the one with a tag.
func (f *field) hides(other field) bool {
	if f.name != other.name {
		return false
	}
	if len(f.index) != len(other.index) {
		return len(f.index) < len(other.index)
	}
	return f.isTagged && !other.isTagged
}

// omits reports whether the field's options leave a value out.
func (f *field) omits(v reflect.Value) bool {
	return f.omitsEmpty && isEmpty(v) || f.omitsZero && isZero(v)
}

func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Array, reflect.Map, reflect.Slice, reflect.String:
		return v.Len() == 0
	case reflect.Struct:
		return false
	default:
		return v.IsZero()
	}
}

func isZero(v reflect.Value) bool {
	type zeroer interface{ IsZero() bool }
	if v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		if v.IsNil() || !v.Type().Implements(reflect.TypeFor[zeroer]()) {
			return v.IsNil()
		}
		hasNilPointer := v.Elem().Kind() == reflect.Pointer && v.Elem().IsNil()
		return hasNilPointer || v.Interface().(zeroer).IsZero()
	}
	if has[zeroer](v.Type()) {
		return addressOf(v).Interface().(zeroer).IsZero()
	}
	return v.IsZero()
}

// placeIn returns the field of a struct for writing, and allocates the embedded pointers on the way.
func (f *field) placeIn(v reflect.Value) (reflect.Value, *Error) {
	for _, i := range f.index {
		if v.Kind() == reflect.Pointer {
			if err := allocate(v); err != nil {
				return v, err
			}
			v = v.Elem()
		}
		v = v.Field(i)
	}
	return v, nil
}
