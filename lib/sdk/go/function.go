// SPDX-License-Identifier: Apache-2.0

// This file calls typed functions, whose workers may be written in Go or in Python.

package ringpost

import (
	"context"
	"fmt"
	"iter"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"ringpost/internal/codec"
)

// The function's name is a parameter of the content type. proto/function-calls.md has the format.
const (
	contentTypeHeader = "content-type"
	jsonType, rawType = "application/json", "application/octet-stream"
	foreignParameter  = "; foreign=1"
	exactParameter    = "; exact=1"
)

var functionName = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,100}$`)

// A signature has what the callers and the workers of a function share.
type signature struct {
	queue, name       string
	arguments, result *codec.Codec
	// hasNoResult marks the result type struct{}, which travels as null.
	hasNoResult bool
	contentType []string // the header's values
	// attempts is the limit of the function's tasks, or 0 if the function names none.
	attempts int
}

// signatureOf panics for a declaration that can never work.
func signatureOf[Arguments, Result any](queue, name string) signature {
	s := signature{queue: queue, name: name, hasNoResult: reflect.TypeFor[Result]() == reflect.TypeFor[struct{}]()}
	if !functionName.MatchString(name) {
		panic(errorf(CodeInvalidArgument, "function name %q must have 1 to 100 ASCII letters, digits and _.-", name))
	}
	if err := checkName("queue name", queue); err != nil {
		panic(err)
	}
	var err *codec.Error
	if s.arguments, err = codec.For(reflect.TypeFor[Arguments]()); err != nil {
		panic(s.errorf(CodeInvalidArgument, "%v", err))
	}
	if s.result, err = codec.For(reflect.TypeFor[Result]()); err != nil {
		panic(s.errorf(CodeInvalidArgument, "%v", err.In("result")))
	}
	mediaType := jsonType
	if s.arguments.IsBytes() {
		mediaType = rawType
	} else if !s.arguments.IsRecord() {
		panic(s.errorf(CodeInvalidArgument, "the arguments have the type %v; use []byte, or a struct that has a field for each "+
			"argument and no marshaler", reflect.TypeFor[Arguments]()))
	}
	s.contentType = []string{mediaType + "; function=" + name + foreignParameter + exactParameter}
	return s
}

func (s *signature) errorf(code, format string, args ...any) error {
	return clientError(code, s.name+"(): "+fmt.Sprintf(format, args...))
}

// setContentType is the last option of each call.
func (s *signature) setContentType(h Header) error {
	for name := range h {
		if strings.EqualFold(name, contentTypeHeader) {
			return s.errorf(CodeInvalidArgument, "the header Content-Type names the function; pass the content type as an argument")
		}
	}
	h[contentTypeHeader] = s.contentType
	return nil
}

func (s *signature) jobOptions(options []JobOption) []JobOption {
	return append(slices.Clip(options), setter(s.setContentType))
}

// encodeArguments takes a pointer to the arguments, and returns the data of a call.
func (s *signature) encodeArguments(arguments any) ([]byte, error) {
	data, err := encodeAlone(s.arguments, arguments)
	if err != nil {
		return nil, s.errorf(CodeInvalidArgument, "%v", err)
	}
	return data, nil
}

// encodeAlone takes a pointer to a value that travels alone. Such bytes need no JSON around them.
func encodeAlone(c *codec.Codec, pointer any) ([]byte, *codec.Error) {
	value := reflect.ValueOf(pointer).Elem()
	if c.IsBytes() {
		return value.Bytes(), nil
	}
	return c.Encode(value)
}

// decodeResult converts the outcome of a job or a task, or one chunk of a generator.
func decodeResult[Result any](s *signature, data []byte, err error) (Result, error) {
	var result, none Result
	if err != nil || s.hasNoResult {
		return none, err
	}
	value := reflect.ValueOf(&result).Elem()
	if s.result.IsBytes() {
		value.SetBytes(data)
	} else if err := s.result.Decode(data, value); err != nil {
		return none, s.errorf(CodeInternal, "the function has run, but its result does not fit the caller's type %v: %v",
			value.Type(), err.In("result"))
	}
	return result, nil
}

// A Function names a function that has one result, and that a worker in Go or in Python runs. Callers and workers in Go
// share one declaration. Any number of goroutines can use a Function at the same time.
//
// Arguments is a struct with a field for each argument, or []byte for a function whose only argument is bytes. Result is any
// type, and struct{} for none. The values follow the tags and marshalers of encoding/json.
type Function[Arguments, Result any] struct {
	signature
	defaults []TaskOption
}

// NewFunction declares a function of a queue. The options, such as [WithAttempts] and [WithKeep], are the defaults of the
// function's tasks. NewFunction panics if a name or an option is invalid, or if JSON cannot carry one of the types.
func NewFunction[Arguments, Result any](queue, name string, defaults ...TaskOption) *Function[Arguments, Result] {
	f := &Function[Arguments, Result]{signatureOf[Arguments, Result](queue, name), slices.Clone(defaults)}
	header, err := headerOf(queue, defaults, TaskOption.applyToTask)
	if err != nil {
		panic(err)
	}
	if header.Get(attributePrefix+idAttribute) != "" {
		panic(f.errorf(CodeInvalidArgument, "an id cannot be a default; pass WithID to Submit"))
	}
	f.attempts, _ = strconv.Atoi(header.Get(attributePrefix + "Attempts"))
	return f
}

// Call runs the function as a job, as [Client.Call] does, and returns its result.
//
// Any error is a [*JobError]. An argument that cannot travel gives [CodeInvalidArgument], and nothing is sent. A result that
// does not fit its type gives [CodeInternal].
func (f *Function[Arguments, Result]) Call(ctx context.Context, c *Client, arguments Arguments, options ...JobOption) (Result, error) {
	data, err := f.encodeArguments(&arguments)
	if err == nil {
		data, err = c.Call(ctx, f.queue, data, f.jobOptions(options)...)
	}
	return decodeResult[Result](&f.signature, data, err)
}

// Submit enqueues a task of the function, as [Client.Submit] does. Each function has its own ids.
func (f *Function[Arguments, Result]) Submit(ctx context.Context, c *Client, arguments Arguments,
	options ...TaskOption) (*FunctionTask[Result], error) {
	data, err := f.encodeArguments(&arguments)
	if err != nil {
		return nil, err
	}
	options = append(slices.Concat(f.defaults, options), setter(f.setContentType))
	task, err := c.submit(ctx, f.queue, f.idPrefix(), data, options)
	if err != nil {
		return nil, err
	}
	return &FunctionTask[Result]{task, &f.signature}, nil
}

// Task refers to a task of the function that any process has submitted, in any language. The call sends nothing.
func (f *Function[Arguments, Result]) Task(c *Client, id string) *FunctionTask[Result] {
	return &FunctionTask[Result]{&Task{Queue: f.queue, ID: id, idPrefix: f.idPrefix(), client: c}, &f.signature}
}

func (s *signature) idPrefix() string { return s.name + ":" }

// A FunctionTask is a [Task] whose result has a type. Its ID, and the TaskID of its errors, lack the function's name.
type FunctionTask[Result any] struct {
	*Task
	function *signature
}

// Result works as [Task.Result]. A result that does not fit its type gives [CodeInternal].
func (t *FunctionTask[Result]) Result(ctx context.Context) (Result, error) {
	data, err := t.Task.Result(ctx)
	return decodeResult[Result](t.function, data, err)
}

// A Generator is like a [Function], but runs only as a job, and yields any number of values.
type Generator[Arguments, Value any] struct{ signature }

// NewGenerator declares a generator of a queue, and panics as [NewFunction] does.
func NewGenerator[Arguments, Value any](queue, name string) *Generator[Arguments, Value] {
	return &Generator[Arguments, Value]{signatureOf[Arguments, Value](queue, name)}
}

// Stream runs the generator as [Client.Stream] does, and yields its values as they arrive. The errors are those of
// [Function.Call], and end the loop.
func (g *Generator[Arguments, Value]) Stream(ctx context.Context, c *Client, arguments Arguments,
	options ...JobOption) iter.Seq2[Value, error] {
	data, err := g.encodeArguments(&arguments)
	return func(yield func(Value, error) bool) {
		if err != nil {
			yield(decodeResult[Value](&g.signature, nil, err))
			return
		}
		for chunk, err := range c.Stream(ctx, g.queue, data, g.jobOptions(options)...) {
			value, err := decodeResult[Value](&g.signature, chunk, err)
			if !yield(value, err) || err != nil {
				return
			}
		}
	}
}
