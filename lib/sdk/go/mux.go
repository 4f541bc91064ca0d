// SPDX-License-Identifier: Apache-2.0

// This file serves typed functions, and routes each delivery of a queue to its function.

package ringpost

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"

	"ringpost/internal/codec"
)

// A Mux has the functions of one queue that a worker serves. The zero value is empty. Add all functions with
// [Function.Handle] and [Generator.Handle] before you call [Client.Serve].
type Mux struct {
	queue  string
	routes map[string]*route
}

// A route is a function with its handler.
type route struct {
	*signature
	run func(ctx context.Context, job *Job, contentType string) ([]byte, error)
}

// Serve runs the functions of a Mux, as [Client.Work] runs a handler. The functions share the worker's slots.
//
// A call with a function or a field that the worker does not know is rejected, so that a newer worker can take the call. An
// argument that does not fit fails the job or task with [CodeInvalidArgument], and a result that cannot travel with
// [CodeWorkerError]. Neither is retried.
func (c *Client) Serve(ctx context.Context, mux *Mux, options ...WorkOption) error {
	if mux == nil || len(mux.routes) == 0 {
		return errorf(CodeInvalidArgument, "the Mux has no function; add each one with its method Handle")
	}
	withLimits := func(w *worker) error {
		w.attemptsOf = mux.attemptsOf
		return nil
	}
	return c.Work(ctx, mux.queue, mux.handle, append([]WorkOption{withLimits}, options...)...)
}

// Handle adds the function to a Mux. The handler's context and errors are those of a [Handler], and [CurrentJob] gives its
// job. Handle panics if the Mux already has a function of this name, or one of another queue.
func (f *Function[Arguments, Result]) Handle(mux *Mux, handler func(ctx context.Context, arguments Arguments) (Result, error)) {
	mux.add(&f.signature, handler == nil, func(ctx context.Context, job *Job, contentType string) ([]byte, error) {
		var arguments Arguments
		if err := f.decodeArguments(job, contentType, &arguments); err != nil {
			return nil, err
		}
		result, err := handler(ctx, arguments)
		if err != nil {
			return nil, err
		}
		return f.encodeResult(job, &result)
	})
}

// Handle adds the generator to a Mux, as [Function.Handle] does. `yield` sends a value as [Job.Send] does, and the handler
// must return an error of `yield`.
func (g *Generator[Arguments, Value]) Handle(mux *Mux,
	handler func(ctx context.Context, arguments Arguments, yield func(Value) error) error) {
	mux.add(&g.signature, handler == nil, func(ctx context.Context, job *Job, contentType string) ([]byte, error) {
		var arguments Arguments
		if err := g.decodeArguments(job, contentType, &arguments); err != nil {
			return nil, err
		}
		// A stream that lacks a value must not succeed, even if the handler ignores the error.
		var badValue atomic.Pointer[error]
		err := handler(ctx, arguments, func(value Value) error {
			if earlier := badValue.Load(); earlier != nil {
				return *earlier
			}
			chunk, err := g.encodeResult(job, &value)
			if err != nil {
				badValue.Store(new(err))
				return err
			}
			if !g.result.IsBytes() {
				chunk = append(chunk, '\n') // The line feed separates the values for a caller that gets the chunks joined.
			}
			return job.Send(chunk)
		})
		if earlier := badValue.Load(); earlier != nil {
			return nil, *earlier
		}
		return nil, err
	})
}

type jobKey struct{}

// CurrentJob returns the job or task for which the handler of a function runs, with its attempt, its headers and its
// progress. Any other context, as in a unit test, gives a job that is on its first attempt.
func CurrentJob(ctx context.Context) *Job {
	if job, ok := ctx.Value(jobKey{}).(*Job); ok {
		return job
	}
	return &Job{Attempt: 1}
}

func (m *Mux) add(s *signature, lacksHandler bool, run func(context.Context, *Job, string) ([]byte, error)) {
	switch {
	case lacksHandler:
		panic(s.errorf(CodeInvalidArgument, "the handler must not be nil"))
	case m.routes == nil:
		m.queue, m.routes = s.queue, map[string]*route{}
	case m.queue != s.queue:
		panic(s.errorf(CodeInvalidArgument, "the Mux serves the queue %q; give the queue %q a Mux of its own", m.queue, s.queue))
	case m.routes[s.name] != nil:
		panic(s.errorf(CodeInvalidArgument, "the Mux already has a function of this name"))
	}
	m.routes[s.name] = &route{s, run}
}

func (m *Mux) handle(ctx context.Context, job *Job) ([]byte, error) {
	contentType := job.HeaderValue(contentTypeHeader)
	name := calledName(contentType)
	if name == "" {
		return nil, job.refuse(Fail(CodeInvalidArgument, "the call names no function; send 'Content-Type: "+jsonType+"; function=NAME'"))
	}
	route := m.routes[name]
	if route == nil {
		return nil, job.refuse(newerCall(fmt.Sprintf("the worker has no function %.100s() on this queue", name)))
	}
	return route.run(context.WithValue(ctx, jobKey{}, job), job, contentType)
}

// attemptsOf returns the limit of the function that a task names, or 0.
func (m *Mux) attemptsOf(job *Job) int {
	if route := m.routes[calledName(job.HeaderValue(contentTypeHeader))]; route != nil {
		return route.attempts
	}
	return 0
}

// calledName returns the function that a content type names, or "".
func calledName(contentType string) string {
	for parameter := range strings.SplitSeq(contentType, ";") {
		if name, value, _ := strings.Cut(strings.TrimSpace(parameter), "="); strings.EqualFold(name, "function") {
			return strings.Trim(value, `"`)
		}
	}
	return ""
}

// newerCall returns the error that passes a call on, because a worker with newer code may understand it.
func newerCall(fault string) error { return Reject(fault + "; deploy workers before their callers") }

// refuse logs and returns the error of a call that does not fit the worker's functions, because nobody may read its outcome.
func (job *Job) refuse(err error) error {
	// The worker itself logs every other failure of a task or a message.
	if job.isJob() || job.IsTask && err.(*JobError).retry == retryNever {
		job.logger().Error("ringpost: a call does not fit its function", "error", err)
	}
	return err
}

// decodeArguments takes a pointer to zero arguments.
func (s *signature) decodeArguments(job *Job, contentType string, arguments any) error {
	value := reflect.ValueOf(arguments).Elem()
	var err *codec.Error
	if strings.EqualFold(contentType[:min(len(contentType), len(rawType))], rawType) {
		err = s.arguments.SetRawCall(job.Data, value)
	} else {
		err = s.arguments.DecodeCall(job.Data, value, strings.HasSuffix(contentType, exactParameter))
	}
	switch {
	case err == nil:
		return nil
	case err.IsUnknown:
		return job.refuse(newerCall(fmt.Sprintf("%s(): %v", s.name, err)))
	default:
		return job.refuse(Fail(CodeInvalidArgument, fmt.Sprintf("%s(): %v", s.name, err)))
	}
}

// encodeResult takes a pointer to a result. A wrong result allows no retry, which would repeat the function's side effects.
func (s *signature) encodeResult(job *Job, result any) ([]byte, error) {
	if s.hasNoResult {
		return []byte("null"), nil
	}
	data, err := encodeAlone(s.result, result)
	if err != nil {
		return nil, job.refuse(Fail(CodeWorkerError, fmt.Sprintf("%s(): %v", s.name, err.In("result"))))
	}
	return data, nil
}
