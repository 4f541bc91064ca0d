// SPDX-License-Identifier: Apache-2.0

// This file tests the conversion of values, without a node.

package functions

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"ringpost/internal/codec"
)

var values = map[string]any{
	"bytes": []byte{255, 0}, "no bytes": []byte(nil), "whole float": 2.0, "negative zero": math.Copysign(0, -1), "nan": math.NaN(),
	"infinities": []float64{math.Inf(1), math.Inf(-1)}, "largest int64": int64(math.MaxInt64),
	"big integer": new(big.Int).Lsh(big.NewInt(-1), 100), "text": "a\"\\\n\t\x01<\u20ac\U0001f600",
	"30 seconds": 30 * time.Second, "no duration": time.Duration(0), "a day": 24 * time.Hour, "372 days": 372 * 24 * time.Hour,
	"negative duration": -(51*time.Hour + 4*time.Minute + 5*time.Second + 6*time.Microsecond), "a microsecond": time.Microsecond,
	"time": time.Date(2027, 3, 4, 5, 6, 7, 123456000, time.FixedZone("", 3600)), "first time": time.Time{},
	"empty list": []int(nil), "empty map": map[string]int(nil), "integer keys": map[int]string{-1: "a"},
	"map like a tag": map[string]string{"$bytes": "a"}, "map with a tag among its keys": map[string]string{"$float": "a", "b": "c"},
	"null": (*int)(nil), "record": options{DryRun: true},
	"untyped": []any{int64(1), 1.0, new(big.Int).Lsh(big.NewInt(1), 64), []byte{255}, map[string]any{"$$float": nil}, "a", true},
}

// shown tells 1 from 1.0, and takes NaN for equal to itself, a nil collection for empty, and a time for its moment. With
// `precision`, the text has each time and duration as Python keeps it.
func shown(v reflect.Value, precision time.Duration) string {
	if !v.IsValid() {
		return "nil"
	}
	switch value := v.Interface().(type) {
	case time.Time:
		return value.UTC().Truncate(precision).String()
	case time.Duration:
		return value.Round(precision).String()
	case *big.Int:
		return value.String()
	}
	var parts []string
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return shown(v.Elem(), precision)
	case reflect.Struct:
		for _, field := range v.Fields() {
			parts = append(parts, shown(field, precision))
		}
	case reflect.Slice:
		for _, element := range v.Seq2() {
			parts = append(parts, shown(element, precision))
		}
	case reflect.Map:
		entries := map[any]string{}
		for key, element := range v.Seq2() {
			entries[key.Interface()] = shown(element, precision)
		}
		return fmt.Sprint(entries)
	default:
		return fmt.Sprintf("%T(%#v)", v.Interface(), v.Interface())
	}
	return fmt.Sprint(v.Type(), parts)
}

func encode(value any) (string, error) {
	c, err := codec.For(reflect.TypeOf(value))
	if err != nil {
		return "", err
	}
	text, err := c.Encode(reflect.ValueOf(value))
	if err != nil {
		return "", err
	}
	return string(text), nil
}

// decode reads a value that has the type of `like`.
func decode(text string, like any) (reflect.Value, error) {
	value := reflect.New(reflect.TypeOf(like)).Elem()
	c, err := codec.For(value.Type())
	if err == nil {
		err = c.Decode([]byte(text), value)
	}
	if err != nil {
		return value, err
	}
	return value, nil
}

func TestVectors(t *testing.T) {
	var file struct {
		Vectors map[string]struct {
			JSON          string
			Also, Refused []string
		}
	}
	data, err := os.ReadFile("function_vectors.json")
	must(t, errors.Join(err, json.Unmarshal(data, &file)))
	if len(file.Vectors) != len(values) {
		t.Fatalf("the file has %d vectors for %d values", len(file.Vectors), len(values))
	}
	for name, vector := range file.Vectors {
		value := values[name]
		if vector.JSON != "" {
			if text, err := encode(value); text != vector.JSON {
				t.Errorf("%s is written as %s, %v", name, text, err)
			}
			vector.Also = append(vector.Also, vector.JSON)
		}
		for _, text := range vector.Also {
			if got, err := decode(text, value); err != nil || shown(got, 0) != shown(reflect.ValueOf(value), 0) {
				t.Errorf("%s is read from %s as %v, %v", name, text, got, err)
			}
		}
		for _, text := range vector.Refused {
			if got, err := decode(text, value); err == nil {
				t.Errorf("%s is read from %s as %v", name, text, got)
			}
		}
	}
}

type base struct {
	ID     int `json:"id"`
	Hidden string
}

type Extra struct{ Note string }

type level int

func (l *level) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, "[\t%d]", *l), nil }

func (l *level) UnmarshalJSON(text []byte) error {
	_, err := fmt.Sscanf(string(text), "[%d]", l)
	return err
}

type tagged struct {
	base
	*Extra
	Hidden   bool
	Skipped  func()    `json:"-"`
	Empty    []int     `json:"empty,omitempty"`
	Zero     time.Time `json:",omitzero"`
	Quoted   int64     `json:"quoted,string"`
	Optional *string   `json:"optional,string"`
	Level    level
	Address  netip.Addr
	Hosts    map[netip.Addr]uint8
	Raw      json.RawMessage
	Number   json.Number
	Pair     [2]int
}

func TestTagsAndMarshalersWorkAsInEncodingJSON(t *testing.T) {
	host := netip.MustParseAddr("127.0.0.1")
	sparse := tagged{Hosts: map[netip.Addr]uint8{}, Raw: []byte("null"), Number: "0"}
	full := tagged{base{ID: 1}, &Extra{"n"}, true, nil, []int{3}, time.Unix(4, 0).UTC(), 5, new("six"), 7, host,
		map[netip.Addr]uint8{host: 8}, []byte(`{"a":[9]}`), "1e400", [2]int{10, 11}}
	for _, value := range []tagged{sparse, full} {
		expected, err := json.Marshal(&value)
		must(t, err)
		if text, err := encode(value); text != string(expected) {
			t.Errorf("got %s, %v instead of %s", text, err, expected)
		}
		if got, err := decode(string(expected), value); err != nil || !reflect.DeepEqual(got.Interface(), value) {
			t.Errorf("got %v, %v from %s", got, err, expected)
		}
	}
}

func TestGoKeepsWhatPythonCannot(t *testing.T) {
	for _, value := range []any{time.Duration(math.MinInt64), time.Duration(math.MaxInt64), time.Nanosecond, time.Unix(1, 1).UTC(),
		[2]byte{1, 2}, float32(0.1), uint64(math.MaxUint64), 1e22} {
		text, err := encode(value)
		must(t, err)
		if got, err := decode(text, value); err != nil || got.Interface() != value {
			t.Errorf("%v is read from %s as %v, %v", value, text, got, err)
		}
	}
}

type field[T any] struct {
	Value T `json:"value"`
}

func TestARefusalNamesTheField(t *testing.T) {
	type twin struct{ Note string }
	cycle := &field[any]{}
	cycle.Value = cycle
	for reason, value := range map[string]any{
		"value.1 is not valid UTF-8": field[[]string]{[]string{"", "\xff"}}, "value has a key that": field[any]{map[string]int{"\xff": 1}},
		"value must be in the years": field[time.Time]{time.Time{}.Add(-1)}, "value has the type chan int": field[any]{make(chan int)},
		"value has more than 4300 digits": field[*big.Int]{new(big.Int).Lsh(big.NewInt(1), 15000)}, "value contains itself": cycle,
		"value has keys of the type bool": field[map[bool]int]{}, "value cannot be marshalled": field[json.RawMessage]{[]byte("{")},
		"Note is the name of two fields": struct {
			Extra
			twin
		}{},
	} {
		if _, err := encode(value); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("got %v instead of %q", err, reason)
		}
	}
	for text, like := range map[string]any{
		"256": field[uint8]{}, "9007199254740993": field[float64]{}, "1e39": field[float32]{}, `"P300Y"`: field[time.Duration]{},
		`"P1M"`: field[time.Duration]{}, `"2027-03-04T05:06:07"`: field[time.Time]{}, "[1]": field[[2]int]{}, "null": field[string]{},
		`{"$bytes":""}`: field[[2]byte]{}, "1": field[error]{}, strings.Repeat("[", 1e6): field[any]{}, `"\`: field[any]{},
	} {
		if _, err := decode(`{"value":`+text+"}", like); err == nil || !strings.HasPrefix(err.Error(), "value") {
			t.Errorf("got %v for %.30s", err, text)
		}
	}
}
