// SPDX-License-Identifier: Apache-2.0

// These tests call functions between Go and Python. test/clients/sdk/test_go.py starts the node of RINGPOST_SERVERS, and
// the worker of mixed_programs.py.
package functions

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringpost"
)

type everything struct {
	Data     []byte                `json:"data"`
	Text     string                `json:"text"`
	Number   float64               `json:"number"`
	Small    int64                 `json:"small"`
	Big      *big.Int              `json:"big"`
	Wait     time.Duration         `json:"wait"`
	At       time.Time             `json:"at"`
	Numbers  []float32             `json:"numbers"`
	ByName   map[string][]byte     `json:"by_name"`
	ByNumber map[int]time.Duration `json:"by_number"`
	Untyped  any                   `json:"untyped"`
	Inner    *everything           `json:"inner"`
}

type options struct {
	DryRun bool `json:"dry_run"`
}

type configureArgs struct {
	Options options `json:"options"`
}

type countArgs struct {
	UpTo int `json:"up_to"`
}

type reverseArgs struct {
	Data []byte `json:"data"`
}

var (
	echo      = ringpost.NewFunction[field[everything], everything]("go", "echo")
	configure = ringpost.NewFunction[configureArgs, struct{}]("go", "configure")
	reverse   = ringpost.NewFunction[reverseArgs, []byte]("go", "reverse")
	count     = ringpost.NewGenerator[countArgs, time.Duration]("go", "count")
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expect(t *testing.T, err error, code, reason string) {
	t.Helper()
	if failure, ok := errors.AsType[*ringpost.JobError](err); !ok || failure.Code != code || !strings.Contains(failure.Reason, reason) {
		t.Errorf("got the error %v instead of %s with %q", err, code, reason)
	}
}

// serve runs a worker until the end of the test, and returns its client.
func serve(t *testing.T, mux *ringpost.Mux) *ringpost.Client {
	client, err := ringpost.ConnectFromEnvironment(t.Context())
	must(t, err)
	result := make(chan error)
	go func() { result <- client.Serve(t.Context(), mux) }()
	t.Cleanup(func() { must(t, errors.Join(<-result, client.Close())) })
	return client
}

// serveGo serves the functions for which mixed_programs.py has stubs.
func serveGo(t *testing.T) *ringpost.Client {
	var mux ringpost.Mux
	echo.Handle(&mux, func(_ context.Context, args field[everything]) (everything, error) { return args.Value, nil })
	configure.Handle(&mux, func(context.Context, configureArgs) (struct{}, error) { return struct{}{}, nil })
	reverse.Handle(&mux, func(_ context.Context, args reverseArgs) ([]byte, error) {
		slices.Reverse(args.Data)
		return args.Data, nil
	})
	count.Handle(&mux, func(_ context.Context, args countArgs, yield func(time.Duration) error) (err error) {
		for i := 0; i < args.UpTo && err == nil; i++ {
			err = yield(time.Duration(i) * time.Second)
		}
		return err
	})
	return serve(t, &mux)
}

// A generator makes values. It notes each one that cannot travel.
type generator struct {
	*rand.Rand
	hasBadValue bool
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) breaks() bool {
	breaks := g.IntN(100) == 0
	g.hasBadValue = g.hasBadValue || breaks
	return breaks
}

func (g *generator) text() string {
	if g.breaks() {
		return "a\xff"
	}
	return pick(g, "", "$bytes", "$$float", "NaN", "{\t\"", `"$`, "\x00\u2028\\", string(g.Int32N(0x110000))+string(g.Int32N(128)))
}

func (g *generator) bytes() []byte {
	return pick(g, nil, []byte{}, big.NewInt(g.Int64()).Bytes())
}

func (g *generator) float() float64 {
	return pick(g, math.NaN(), math.Inf(1), math.Inf(-1), math.Copysign(0, -1), 3, 1e22, g.Float64(), math.Float64frombits(g.Uint64()))
}

func (g *generator) integer() int64 { return int64(g.Uint64()) >> g.IntN(64) }

func (g *generator) big() *big.Int {
	shift := pick(g, 64, 100, 2000)
	if g.breaks() {
		shift = 15000
	}
	return new(big.Int).Lsh(big.NewInt(g.integer()|1), uint(shift))
}

func (g *generator) time() time.Time {
	if g.breaks() {
		return time.Date(pick(g, 0, 10000), 6, 1, 0, 0, 0, 0, time.UTC)
	}
	zone := time.FixedZone("", pick(g, 0, 3600, -34200, 3208))
	return pick(g, time.Time{}, time.Date(2+g.IntN(9990), 1, g.IntN(365), 0, 0, g.IntN(86400), g.IntN(1e9), zone))
}

func (g *generator) untyped(depth int) any {
	makers := []func() any{
		func() any { return pick[any](g, nil, true, g.integer(), g.float(), g.bytes()) },
		func() any { return g.text() },
		func() any { return g.big() },
		func() any { return []any{g.untyped(depth + 1), g.untyped(depth + 1)} },
		func() any { return map[string]any{g.text(): g.untyped(depth + 1)} },
	}
	return pick(g, makers[:len(makers)-depth]...)()
}

func (g *generator) everything() everything {
	value := everything{Data: g.bytes(), Text: g.text(), Number: g.float(), Small: g.integer(), Big: g.big(),
		Wait: time.Duration(g.integer()), At: g.time(), Untyped: g.untyped(0)}
	if g.IntN(2) == 0 {
		value.Numbers = []float32{float32(g.float()), math.Float32frombits(g.Uint32())}
		value.ByName = map[string][]byte{g.text(): g.bytes()}
		value.ByNumber = map[int]time.Duration{int(g.integer()): time.Duration(g.integer()), 0: 0}
	}
	if g.IntN(3) == 0 {
		value.Inner = new(g.everything())
	}
	return value
}

// Each value goes from a Go caller through a Python function to a Go function, and back.
func TestAValueArrivesEqualOrIsRefused(t *testing.T) {
	const seeds = 400
	client, relay := serveGo(t), ringpost.NewFunction[field[everything], everything]("python", "relay")
	refusals := 0
	for seed := range uint64(seeds) {
		g := generator{Rand: rand.New(rand.NewPCG(seed, 0))}
		value := g.everything()
		got, err := relay.Call(t.Context(), client, field[everything]{value})
		if g.hasBadValue {
			expect(t, err, ringpost.CodeInvalidArgument, "relay(): value.")
			refusals++
		} else if sent := shown(reflect.ValueOf(value), time.Microsecond); err != nil || shown(reflect.ValueOf(got), 0) != sent {
			t.Fatalf("seed %d: %s\narrives as %s, %v", seed, sent, shown(reflect.ValueOf(got), 0), err)
		}
	}
	if refusals == 0 || refusals > seeds/4 {
		t.Errorf("%d of %d values were refused", refusals, seeds)
	}
}

func TestPythonCallsGo(t *testing.T) {
	type callGoArgs struct {
		TaskID string `json:"task_id"`
	}
	client := serveGo(t)
	task, err := reverse.Submit(t.Context(), client, reverseArgs{[]byte{255, 0}})
	must(t, err)
	if !task.Created || task.Key() != "reverse:"+task.ID {
		t.Errorf("got the task %+v", task.Task)
	}
	_, err = ringpost.NewFunction[[]byte, []byte]("go", "reverse").Submit(t.Context(), client, []byte{1}, ringpost.WithID("raw"))
	must(t, err)
	_, err = ringpost.NewFunction[callGoArgs, struct{}]("python", "call_go").Call(t.Context(), client, callGoArgs{task.ID})
	must(t, err)
}

func describe[Arguments any](t *testing.T, client *ringpost.Client, arguments Arguments) (string, error) {
	function := ringpost.NewFunction[Arguments, string]("python", "describe")
	return function.Call(t.Context(), client, arguments, ringpost.WithHeader("X-Tenant", "ann"))
}

func TestGoCallsPython(t *testing.T) {
	type describeArgs[Data, Wait, Options any] struct {
		Data    Data    `json:"data"`
		Wait    Wait    `json:"wait,omitzero"`
		Options Options `json:"options,omitzero"`
	}
	client := serveGo(t)
	text, err := describe(t, client, describeArgs[[]byte, time.Duration, options]{[]byte{255}, 30 * time.Second, options{true}})
	if text != `b'\xff' 0:00:30 True ann` {
		t.Errorf("got %q, %v", text, err)
	}
	_, err = describe(t, client, describeArgs[string, int, int]{Data: "/w=="})
	expect(t, err, ringpost.CodeInvalidArgument, "data is a string")
	_, err = describe(t, client, describeArgs[[]byte, int64, int]{Wait: 30e9})
	expect(t, err, ringpost.CodeInvalidArgument, "wait is a number")
	_, err = describe(t, client, describeArgs[[]byte, int, struct{ DryRun bool }]{Options: struct{ DryRun bool }{true}})
	expect(t, err, ringpost.CodeRejected, "options: 'DryRun' is unknown; spell it 'dry_run'")
	_, err = ringpost.NewFunction[[]byte, int]("python", "describe").Call(t.Context(), client, nil)
	expect(t, err, ringpost.CodeInternal, "result must be an integer")

	var parts []string
	for part, err := range ringpost.NewGenerator[[]byte, []byte]("python", "split").Stream(t.Context(), client, []byte("a,,\xff")) {
		must(t, err)
		parts = append(parts, string(part))
	}
	if !slices.Equal(parts, []string{"a", "", "\xff"}) {
		t.Errorf("got the stream %q", parts)
	}

	type item struct {
		Item int `json:"item"`
	}
	double := ringpost.NewFunction[item, int]("python-double", "double")
	_, err = double.Submit(t.Context(), client, item{21}, ringpost.WithID("answer"))
	must(t, err)
	if result, err := double.Task(client, "answer").Result(t.Context()); result != 42 {
		t.Errorf("got %d, %v", result, err)
	}
}

func TestAResultThatDoesNotFitNamesTheField(t *testing.T) {
	type misnamed struct {
		Data []byte `json:"data"`
	}
	type untagged struct{ MaxN, MinN int }
	client, ctx := serveGo(t), t.Context()
	function := ringpost.NewFunction[struct{}, misnamed]("python", "limits")
	_, err := function.Call(ctx, client, struct{}{})
	expect(t, err, ringpost.CodeInternal, "result.data is missing")
	task, err := function.Submit(ctx, client, struct{}{})
	must(t, err)
	_, err = task.Result(ctx)
	expect(t, err, ringpost.CodeInternal, "result.data is missing")
	for _, err = range ringpost.NewGenerator[struct{}, []misnamed]("python", "all_limits").Stream(ctx, client, struct{}{}) {
	}
	expect(t, err, ringpost.CodeInternal, "result.0.data is missing")

	_, err = ringpost.NewFunction[struct{}, untagged]("python", "limits").Call(ctx, client, struct{}{})
	expect(t, err, ringpost.CodeInternal,
		"type functions.untagged: result.max_n is unknown, because the Go field MaxN has no name in a tag")
}

func TestACallerReadsTheResultOfAnOlderWorker(t *testing.T) {
	type newer struct {
		MinN    int      `json:"min_n"`
		Pointer *int     `json:"pointer"`
		Zero    options  `json:"zero,omitzero"`
		Empty   []string `json:"empty,omitempty"`
		*Extra
	}
	result, err := ringpost.NewFunction[struct{}, newer]("python", "limits").Call(t.Context(), serveGo(t), struct{}{})
	if err != nil || !reflect.DeepEqual(result, newer{MinN: 1}) {
		t.Errorf("got %+v, %v", result, err)
	}
}

func TestPythonNamesTheSpellingOfARequiredField(t *testing.T) {
	type untagged struct{ MaxN int }
	_, err := ringpost.NewFunction[field[[]untagged], struct{}]("python", "set_limits").Call(t.Context(), serveGo(t),
		field[[]untagged]{[]untagged{{1}}})
	expect(t, err, ringpost.CodeRejected, "value.0: 'MaxN' is unknown; spell it 'max_n'")
}

func TestAGoWorkerJudgesPlainJSON(t *testing.T) {
	client := serveGo(t)
	call := func(name, data string) error {
		_, err := client.Call(t.Context(), "go", []byte(data), ringpost.WithHeader("CONTENT-TYPE", "application/json;Function="+name))
		return err
	}
	must(t, call(`"configure"`, `{"options": {"dry_run": true, "hook_id": 1}}`))
	for _, refusal := range [][4]string{
		{"configure", `{"options": {"DryRun": true}}`, ringpost.CodeInvalidArgument, `options.DryRun is unknown; spell it "dry_run"`},
		{"configure", "", ringpost.CodeInvalidArgument, "options is missing"},
		{"configure", `{"options": {}}`, ringpost.CodeInvalidArgument, "options.dry_run is missing"},
		{"configure", `{"options": {"dry_run": true}} 1`, ringpost.CodeInvalidArgument, "not valid JSON"},
		{"reverse", `{"data": "/w=="}`, ringpost.CodeInvalidArgument, `data must be bytes in the form {"$bytes"`},
		{"", "{}", ringpost.CodeInvalidArgument, "names no function"},
		{"configure", `{"options": {}, "force": true}`, ringpost.CodeRejected, "force is unknown"},
		{"other", "{}", ringpost.CodeRejected, "no function other()"},
	} {
		expect(t, call(refusal[0], refusal[1]), refusal[2], refusal[3])
	}
}

func TestANewerWorkerTakesACallWithANewField(t *testing.T) {
	type newOptions struct {
		options
		Force bool `json:"force"`
	}
	older := ringpost.NewFunction[field[options], string]("versions", "run")
	newer := ringpost.NewFunction[field[newOptions], string]("versions", "run")
	var oldMux, newMux ringpost.Mux
	older.Handle(&oldMux, func(context.Context, field[options]) (string, error) { return "old", nil })
	newer.Handle(&newMux, func(context.Context, field[newOptions]) (string, error) { return "new", nil })
	client := serve(t, &oldMux)
	_, err := newer.Call(t.Context(), client, field[newOptions]{})
	expect(t, err, ringpost.CodeRejected, "value.force is unknown")

	task, err := newer.Submit(t.Context(), client, field[newOptions]{})
	must(t, err)
	serve(t, &newMux)
	if result, err := task.Result(t.Context()); result != "new" {
		t.Errorf("got %q, %v", result, err)
	}
}

func TestTheTasksOfAFunctionHaveItsDefaultsAndItsOwnIDs(t *testing.T) {
	var runs atomic.Int32
	failing := ringpost.NewFunction[struct{}, string]("defaults", "failing", ringpost.WithAttempts(1))
	garbled := ringpost.NewFunction[struct{}, string]("defaults", "garbled")
	stream := ringpost.NewGenerator[struct{}, string]("defaults", "stream")
	var mux ringpost.Mux
	failing.Handle(&mux, func(ctx context.Context, _ struct{}) (string, error) {
		runs.Add(1)
		job := ringpost.CurrentJob(ctx)
		return "", fmt.Errorf("%s of %s", job.Key, job.HeaderValue("X-Tenant"))
	})
	garbled.Handle(&mux, func(context.Context, struct{}) (string, error) {
		runs.Add(1)
		return "\xff", nil
	})
	stream.Handle(&mux, func(_ context.Context, _ struct{}, yield func(string) error) error {
		_, _ = yield("\xff"), yield("later")
		return nil
	})
	client := serve(t, &mux)
	for reason, function := range map[string]*ringpost.Function[struct{}, string]{"failing:7 of ann": failing, "result is not valid": garbled} {
		task, err := function.Submit(t.Context(), client, struct{}{}, ringpost.WithID("7"), ringpost.WithHeader("x-tenant", "ann"))
		must(t, err)
		_, err = task.Result(t.Context())
		expect(t, err, ringpost.CodeWorkerError, reason)
		if failure, _ := errors.AsType[*ringpost.JobError](err); !task.Created || failure.TaskID != "7" {
			t.Errorf("got the task %+v with the error %#v", task.Task, err)
		}
	}
	if runs.Load() != 2 {
		t.Errorf("two tasks have run %d times", runs.Load())
	}
	var errs []error
	for _, err := range stream.Stream(t.Context(), client, struct{}{}) {
		errs = append(errs, err)
	}
	expect(t, errs[0], ringpost.CodeWorkerError, "result is not valid UTF-8")
	_, err := failing.Call(t.Context(), client, struct{}{}, ringpost.WithHeader("Content-Type", "image/png"))
	expect(t, err, ringpost.CodeInvalidArgument, "Content-Type names the function")
}

func TestAWrongDeclarationPanics(t *testing.T) {
	var mux ringpost.Mux
	handler := func(context.Context, []byte) (int, error) { return 0, nil }
	ringpost.NewFunction[[]byte, int]("a", "f").Handle(&mux, handler)
	for reason, declare := range map[string]func(){
		"function name":           func() { ringpost.NewFunction[[]byte, int]("a", "f; g") },
		"arguments have the type": func() { ringpost.NewFunction[string, int]("a", "f") },
		"result.value has the":    func() { ringpost.NewGenerator[[]byte, field[func()]]("a", "f") },
		"cannot be a default":     func() { ringpost.NewFunction[[]byte, int]("a", "f", ringpost.WithID("7")) },
		"already has":             func() { ringpost.NewFunction[[]byte, int]("a", "f").Handle(&mux, handler) },
		"a Mux of its own":        func() { ringpost.NewFunction[[]byte, int]("b", "g").Handle(&mux, handler) },
	} {
		func() {
			defer func() {
				err, _ := recover().(error)
				expect(t, err, ringpost.CodeInvalidArgument, reason)
			}()
			declare()
		}()
	}
}
