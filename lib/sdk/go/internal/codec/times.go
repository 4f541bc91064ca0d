// SPDX-License-Identifier: Apache-2.0

// This file converts times and durations, which travel in ISO 8601.

package codec

import (
	"bytes"
	"math"
	"math/bits"
	"reflect"
	"strconv"
	"strings"
	"time"
)

const (
	day           = 24 * time.Hour
	timeForm      = `a time with its offset, such as "2027-03-04T05:06:07Z"`
	durationForm  = `a duration in ISO 8601, such as "PT1.5S"`
	secondsDigits = 9
)

type unit struct {
	letter byte
	length time.Duration
}

// The units before and after the T of a duration, in their order. Pydantic writes 365 days as a year.
var (
	dateUnits  = []unit{{'Y', 365 * day}, {'W', 7 * day}, {'D', day}}
	clockUnits = []unit{{'H', time.Hour}, {'M', time.Minute}, {'S', time.Second}}
)

func writeTime(w *writer, v reflect.Value) *Error {
	moment, _ := reflect.TypeAssert[time.Time](v)
	// The format has no place for such an offset, and would change the moment.
	if _, offsetS := moment.Zone(); offsetS%60 != 0 || (time.Duration(offsetS)*time.Second).Abs() >= day {
		moment = moment.UTC()
	}
	if year := moment.Year(); year < 1 || year > 9999 {
		return errorf("must be in the years 1 to 9999")
	}
	w.raw(`"`)
	w.out = moment.AppendFormat(w.out, time.RFC3339Nano)
	w.raw(`"`)
	return nil
}

func readTime(r *reader, v reflect.Value) *Error {
	text, err := r.string(timeForm)
	if err != nil {
		return err
	}
	if v.Addr().Interface().(*time.Time).UnmarshalText(text) != nil {
		return errorf("must be %s", timeForm)
	}
	return nil
}

func writeDuration(w *writer, v reflect.Value) *Error {
	rest := uint64(v.Int())
	w.raw(`"`)
	if v.Int() < 0 {
		w.raw("-")
		rest = -rest
	}
	w.raw("P")
	writeUnit := func(u unit) {
		if count := rest / uint64(u.length); count > 0 {
			w.out = append(strconv.AppendUint(w.out, count, 10), u.letter)
		}
		rest %= uint64(u.length)
	}
	writeUnit(unit{'D', day})
	if rest > 0 || v.Int() == 0 {
		w.raw("T")
	}
	writeUnit(clockUnits[0])
	writeUnit(clockUnits[1])
	if rest > 0 || v.Int() == 0 {
		// Less than a minute of nanoseconds has few enough digits for a float.
		w.out = append(strconv.AppendFloat(w.out, float64(rest)/float64(time.Second), 'f', -1, 64), 'S')
	}
	w.raw(`"`)
	return nil
}

func readDuration(r *reader, v reflect.Value) *Error {
	text, err := r.string(durationForm)
	if err != nil {
		return err
	}
	text, isNegative := bytes.CutPrefix(text, []byte("-"))
	text, hasDesignator := bytes.CutPrefix(text, []byte("P"))
	date, clock, _ := strings.Cut(string(text), "T")
	dateNs, isDate := sumOfUnits(date, dateUnits)
	clockNs, isClock := sumOfUnits(clock, clockUnits)
	if !hasDesignator || !isDate || !isClock || len(date)+len(clock) == 0 {
		return errorf("must be %s", durationForm)
	}
	totalNs := saturatingSum(dateNs, clockNs)
	switch {
	case isNegative && totalNs <= -math.MinInt64:
		v.SetInt(int64(-totalNs))
	case totalNs <= math.MaxInt64:
		v.SetInt(int64(totalNs))
	default:
		return errorf("exceeds the 292 years of a time.Duration")
	}
	return nil
}

// sumOfUnits returns the nanoseconds of a text such as 1H30M, or the largest number if they overflow.
func sumOfUnits(text string, units []unit) (totalNs uint64, isValid bool) {
	for _, u := range units {
		number, rest, hasUnit := strings.Cut(text, string(u.letter))
		if !hasUnit {
			continue
		}
		text = rest
		if whole, fraction, hasFraction := strings.Cut(number, "."); hasFraction && u.length == time.Second {
			if len(fraction) > secondsDigits {
				return 0, false
			}
			number, u.length = whole+fraction+strings.Repeat("0", secondsDigits-len(fraction)), time.Nanosecond
		}
		count, err := strconv.ParseUint(number, 10, 64)
		if err != nil && count != math.MaxUint64 {
			return 0, false
		}
		overflow, ns := bits.Mul64(count, uint64(u.length))
		if overflow != 0 {
			ns = math.MaxUint64
		}
		totalNs = saturatingSum(totalNs, ns)
	}
	return totalNs, text == ""
}

func saturatingSum(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }
