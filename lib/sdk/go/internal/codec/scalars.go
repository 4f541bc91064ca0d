// SPDX-License-Identifier: Apache-2.0

// This file converts booleans, numbers, strings and bytes.

package codec

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"math"
	"math/big"
	"reflect"
	"strconv"
)

// digitsMax is Python's limit for an integer, because the time of a conversion grows with the square of the length.
const digitsMax = 4300

var numberType = reflect.TypeFor[json.Number]()

func writeBool(w *writer, v reflect.Value) *Error {
	w.out = strconv.AppendBool(w.out, v.Bool())
	return nil
}

func readBool(r *reader, v reflect.Value) *Error {
	isTrue := r.take("true")
	if !isTrue && !r.take("false") {
		return r.mismatch("true or false")
	}
	v.SetBool(isTrue)
	return nil
}

func writeInteger(w *writer, v reflect.Value) *Error {
	if v.CanInt() {
		w.out = strconv.AppendInt(w.out, v.Int(), 10)
	} else {
		w.out = strconv.AppendUint(w.out, v.Uint(), 10)
	}
	return nil
}

func readInteger(r *reader, v reflect.Value) *Error {
	text := r.number()
	if text == nil {
		return r.mismatch("an integer")
	}
	return setInteger(v, text)
}

func setInteger(v reflect.Value, text []byte) *Error {
	if v.CanInt() {
		if number, err := strconv.ParseInt(string(text), 10, v.Type().Bits()); err == nil {
			v.SetInt(number)
			return nil
		}
	} else if number, err := strconv.ParseUint(string(text), 10, v.Type().Bits()); err == nil {
		v.SetUint(number)
		return nil
	}
	return errorf("must be an integer that fits %v; use *big.Int for a larger one, or float64 for a fraction", v.Kind())
}

func isInteger(number []byte) bool { return !bytes.ContainsAny(number, ".eE") }

func checkDigits(integer []byte) *Error {
	if len(integer) > digitsMax {
		return errorf("has more than %d digits; send it as bytes", digitsMax)
	}
	return nil
}

func writeBigInt(w *writer, v reflect.Value) *Error {
	start := len(w.out)
	w.out = addressOf(v).Interface().(*big.Int).Append(w.out, 10)
	return checkDigits(w.out[start:])
}

func readBigInt(r *reader, v reflect.Value) *Error {
	text := r.number()
	if text == nil || !isInteger(text) {
		return r.mismatch("an integer")
	}
	if err := checkDigits(text); err != nil {
		return err
	}
	v.Addr().Interface().(*big.Int).SetString(string(text), 10)
	return nil
}

func writeNumber(w *writer, v reflect.Value) *Error {
	text := v.String()
	if text == "" {
		text = "0"
	}
	if r := (reader{data: []byte(text)}); len(r.number()) != len(text) {
		return errorf("is a json.Number that is no number")
	}
	w.raw(text)
	return nil
}

func readNumber(r *reader, v reflect.Value) *Error {
	text := r.number()
	if text == nil {
		return r.mismatch("a finite number")
	}
	v.SetString(string(text))
	return nil
}

func writeFloat(w *writer, v reflect.Value) *Error {
	switch number := v.Float(); {
	case math.IsNaN(number):
		w.raw(`{"` + floatTag + `":"NaN"}`)
	case math.IsInf(number, 1):
		w.raw(`{"` + floatTag + `":"Infinity"}`)
	case math.IsInf(number, -1):
		w.raw(`{"` + floatTag + `":"-Infinity"}`)
	default:
		format, start := byte('f'), len(w.out)
		if size := math.Abs(number); size != 0 && (size < 1e-5 || size >= 1e15) {
			format = 'e'
		}
		w.out = strconv.AppendFloat(w.out, number, format, -1, v.Type().Bits())
		// A reader without a type would otherwise get an integer.
		if isInteger(w.out[start:]) {
			w.raw(".0")
		}
	}
	return nil
}

func readFloat(r *reader, v reflect.Value) *Error {
	text, isTagged := r.tagged(floatTag)
	if !isTagged {
		text = r.number()
	}
	if text == nil {
		return r.mismatch("a number")
	}
	number, err := strconv.ParseFloat(string(text), v.Type().Bits())
	if err != nil {
		return errorf("must be a number that fits %v", v.Kind())
	}
	if !isTagged && isRounded(text, number, v.Type().Bits()) {
		return errorf("is an integer that %v would round; use an integer type", v.Kind())
	}
	v.SetFloat(number)
	return nil
}

// isRounded reports whether a text is an integer that a float has changed. Some languages write a large float as its
// shortest digits and zeros.
func isRounded(text []byte, number float64, bits int) bool {
	const alwaysExactDigits = 7
	if len(text) <= alwaysExactDigits || !isInteger(text) {
		return false
	}
	return string(text) != strconv.FormatFloat(number, 'f', 0, bits) && string(text) != strconv.FormatFloat(number, 'f', -1, bits)
}

func writeString(w *writer, v reflect.Value) *Error { return w.string(v.String()) }

func readString(r *reader, v reflect.Value) *Error {
	text, err := r.string("a string")
	v.SetString(string(text))
	return err
}

func writeBytes(w *writer, v reflect.Value) *Error {
	if v.Kind() == reflect.Array {
		v = addressOf(v).Elem()
	}
	w.raw(`{"` + bytesTag + `":"`)
	w.out = base64.StdEncoding.AppendEncode(w.out, v.Bytes())
	w.raw(`"}`)
	return nil
}

func readBytes(r *reader, v reflect.Value) *Error {
	if v.Kind() == reflect.Slice && r.take("null") {
		return nil
	}
	text, isTagged := r.tagged(bytesTag)
	// An empty string means the same in every encoding.
	if !isTagged && !r.take(`""`) {
		return r.mismatch(`bytes in the form {"` + bytesTag + `": "BASE64"}`)
	}
	data, err := base64.StdEncoding.AppendDecode([]byte{}, text)
	switch {
	case err != nil:
		return errorf("is not in standard base64")
	case v.Kind() == reflect.Slice:
		v.SetBytes(data)
	case len(data) != v.Len():
		return errorf("must have %d bytes, but has %d", v.Len(), len(data))
	default:
		copy(v.Bytes(), data)
	}
	return nil
}

// quoted returns the codec of a field with the option `string`. A reader also takes the value without its quotes.
func quoted(c *Codec) *Codec {
	write := func(w *writer, v reflect.Value) *Error {
		text, err := c.Encode(v)
		if err != nil {
			return err
		}
		// Neither null nor a tag has a quoted form.
		if text[0] == 'n' || text[0] == '{' {
			w.out = append(w.out, text...)
			return nil
		}
		return w.string(string(text))
	}
	read := func(r *reader, v reflect.Value) *Error {
		if r.peek() != '"' {
			return c.read(r, v)
		}
		text, err := r.string("a string")
		if err != nil {
			return err
		}
		return c.Decode(text, v)
	}
	return &Codec{write: write, read: read}
}
