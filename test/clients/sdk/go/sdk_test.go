// SPDX-License-Identifier: Apache-2.0

// These tests cover what is particular to the Go SDK. test/clients/sdk/test_go.py starts the node at the address RP_NATS.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"ringpost"
)

// A proxy stands between a client and the node, so that a test can disturb the connection.
type proxy struct {
	url          string
	hasPublished atomic.Bool
	hasReported  atomic.Bool  // progress
	frozen       sync.RWMutex // locked while the proxy takes nothing from the client

	listener net.Listener
	mu       sync.Mutex
	clients  []net.Conn
}

func newProxy(t *testing.T) *proxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	p := &proxy{url: listener.Addr().String(), listener: listener}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			node, err := net.Dial("tcp", os.Getenv("RP_NATS"))
			check(err)
			p.mu.Lock()
			p.clients = append(p.clients, client)
			p.mu.Unlock()
			go func() { io.Copy(node, io.TeeReader(client, p)); node.Close() }()
			go func() { p.copyToClient(client, node); client.Close() }()
		}
	}()
	return p
}

// Write sees what the client sends.
func (p *proxy) Write(data []byte) (int, error) {
	p.frozen.RLock()
	defer p.frozen.RUnlock()
	// Each connection asks its node to report the loss of its leader.
	if bytes.Count(data, []byte("PUB ")) > bytes.Count(data, []byte("PUB $RP.C.0.leader")) {
		p.hasPublished.Store(true)
	}
	if bytes.Contains(data, []byte(".progress.")) {
		p.hasReported.Store(true)
	}
	return len(data), nil
}

// copyToClient passes on what the node sends. The node writes the event `open` in one piece.
func (p *proxy) copyToClient(client, node net.Conn) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := node.Read(buffer)
		if _, writeErr := client.Write(buffer[:n]); err != nil || writeErr != nil {
			return
		}
	}
}

// cut sends a last line to the clients, and disconnects them.
func (p *proxy) cut(line string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, client := range p.clients {
		io.WriteString(client, line)
		client.Close()
	}
	p.clients = nil
}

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

func connect(t *testing.T, url string) *ringpost.Client {
	client, err := ringpost.Connect(url, nats.IgnoreDiscoveredServers())
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// serve runs a worker until the end of the test.
func serve(t *testing.T, client *ringpost.Client, queue string, handler ringpost.Handler, options ...ringpost.WorkOption) {
	result := make(chan error)
	go func() { result <- client.Work(t.Context(), queue, handler, options...) }()
	t.Cleanup(func() { must(t, <-result) })
}

func echo(_ context.Context, job *ringpost.Job) ([]byte, error) { return job.Data, nil }

func expectEcho(t *testing.T, client *ringpost.Client, queue string) {
	t.Helper()
	response, err := client.Call(t.Context(), queue, []byte("hello"))
	if string(response) != "hello" {
		t.Errorf("queue %q has answered %q, %v", queue, response, err)
	}
}

func TestPrioritiesGroupsAndDelays(t *testing.T) {
	client, ctx := connect(t, os.Getenv("RP_NATS")), t.Context()
	must(t, client.Publish(ctx, "order", []byte("late"), ringpost.WithPriority(9), ringpost.WithDelay(time.Hour)))
	for _, name := range []string{"a1", "a2", "b1"} {
		must(t, client.Publish(ctx, "order", []byte(name), ringpost.WithGroup(name[:1]), ringpost.WithDelay(-time.Hour)))
	}
	must(t, client.Publish(ctx, "order", []byte("high"), ringpost.WithPriority(8)))
	order := make(chan string, 8)
	serve(t, client, "order", func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		order <- string(job.Data)
		return nil, nil
	})
	for _, expected := range []string{"high", "a1", "b1", "a2"} {
		if got := <-order; got != expected {
			t.Fatalf("the worker got %s instead of %s", got, expected)
		}
	}
	start := time.Now()
	_, err := client.Call(ctx, "order", nil, ringpost.WithDelay(200*time.Millisecond))
	must(t, err)
	if waited := time.Since(start); waited < 190*time.Millisecond {
		t.Errorf("the delayed job has ended after %v", waited)
	}
}

func TestAffinityKeepsAKeyOnItsWorker(t *testing.T) {
	client, ctx := connect(t, os.Getenv("RP_NATS")), t.Context()
	for _, name := range []string{"a", "b"} {
		serve(t, client, "sticky", func(context.Context, *ringpost.Job) ([]byte, error) { return []byte(name), nil },
			ringpost.WithSlots(8), ringpost.WithCapabilities(name))
		_, err := client.Call(ctx, "sticky", nil, ringpost.WithNeed(name), ringpost.WithWait(), ringpost.WithAffinity(name))
		must(t, err)
	}
	for _, key := range strings.Split("aaabbb", "") {
		if worker, err := client.Call(ctx, "sticky", nil, ringpost.WithAffinity(key)); string(worker) != key {
			t.Errorf("the key %s went to the worker %q, %v", key, worker, err)
		}
	}
}

func TestWrongArgumentsSendNothing(t *testing.T) {
	p := newProxy(t)
	client, ctx := connect(t, p.url), t.Context()
	for _, queue := range []string{"", "a/b", "a\x00", "\xff", strings.Repeat("q", 256)} {
		_, err := client.Call(ctx, queue, nil)
		expect(t, err, ringpost.CodeInvalidArgument, "queue name")
		expect(t, client.Publish(ctx, queue, nil), ringpost.CodeInvalidArgument, "queue name")
		expect(t, client.Work(ctx, queue, echo), ringpost.CodeInvalidArgument, "queue name")
	}
	for _, option := range []ringpost.JobOption{
		nil, ringpost.WithPriority(10), ringpost.WithPriority(-1), ringpost.WithNeed("a,b"), ringpost.WithNeed(""),
		ringpost.WithNeed(strings.Split("abcdefghijklmnopq", "")...), ringpost.WithMaxBytes(0), ringpost.WithHeader("a b", ""),
		ringpost.WithHeader("ringpost-wait", "true"), ringpost.WithHeader("a", "\n"), ringpost.WithHeader("a", strings.Repeat("v", 60000)),
		ringpost.WithDelay(50 * 24 * time.Hour), ringpost.WithGroup(""), ringpost.WithGroup("a "), ringpost.WithAffinity("a\r\nb: c"),
		ringpost.WithAffinity(strings.Repeat("k", 256)), ringpost.WithHeader("a/b", ""), ringpost.WithHeader("a:b", ""),
	} {
		_, err := client.Call(ctx, "q", nil, option)
		expect(t, err, ringpost.CodeInvalidArgument, "")
	}
	for _, option := range []ringpost.WorkOption{
		nil, ringpost.WithSlots(0), ringpost.WithSlotsFrom(nil), ringpost.WithCapabilities("a b"), ringpost.WithName(""),
		ringpost.WithName("a;b"), ringpost.WithName("é"), ringpost.WithName(strings.Repeat("n", 64)),
	} {
		expect(t, client.Work(ctx, "q", echo, option), ringpost.CodeInvalidArgument, "")
	}
	expect(t, client.Work(ctx, "q", nil), ringpost.CodeInvalidArgument, "handler")
	expect(t, client.Publish(ctx, "q", nil, ringpost.WithKey("a/b")), ringpost.CodeInvalidArgument, "message key")
	expect(t, client.Publish(ctx, "q", make([]byte, 9<<20)), ringpost.CodeTooLarge, "")
	_, err := client.Call(ctx, "q", make([]byte, 9<<20))
	expect(t, err, ringpost.CodeTooLarge, "")
	short, cancelShort := context.WithTimeout(ctx, time.Hour)
	defer cancelShort()
	_, err = client.Call(short, "q", nil, ringpost.WithDelay(time.Hour))
	expect(t, err, ringpost.CodeInvalidArgument, "must include the delay")
	expired, cancel := context.WithTimeout(ctx, 0)
	defer cancel()
	if _, err := client.Call(expired, "q", nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("an expired context gives %v", err)
	}
	client.Close()
	if p.hasPublished.Load() {
		t.Error("the client has sent a message")
	}
}

func TestNilContext(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	_, err := client.Call(nil, t.Name(), nil)
	handler := func(context.Context, *ringpost.Job) ([]byte, error) { return nil, nil }
	for _, err := range []error{err, client.Publish(nil, t.Name(), nil), client.Work(nil, t.Name(), handler)} {
		expect(t, err, ringpost.CodeInvalidArgument, "context")
	}
}

func TestConnectErrorsHaveRemedies(t *testing.T) {
	_, err := ringpost.Connect(os.Getenv("RP_NATS") + ",http://localhost:2379")
	expect(t, err, ringpost.CodeInvalidArgument, `"http://localhost:2379" is invalid; use nats://`)
	_, err = ringpost.Connect("127.0.0.1:1")
	if !errors.Is(err, nats.ErrNoServers) || !strings.Contains(err.Error(), "nats.listen") {
		t.Errorf("got the error %v without a node", err)
	}
}

func TestConnectRefusesOptionsThatCannotWork(t *testing.T) {
	for _, options := range [][]nats.Option{
		{nats.RetryOnFailedConnect(true)}, {nats.NoReconnect()}, {nats.MaxReconnects(5)}, {nats.ClosedHandler(func(*nats.Conn) {})},
		{nats.ReconnectToServer(func([]nats.Server, nats.ServerInfo) (*nats.Server, time.Duration) { return nil, 0 })},
		{ringpost.WithTokenFunc(nil)}, {ringpost.WithLogin("u", "p"), ringpost.WithToken("t")},
	} {
		_, err := ringpost.Connect(os.Getenv("RP_NATS"), options...)
		expect(t, err, ringpost.CodeInvalidArgument, "")
	}
	_, err := ringpost.ConnectWhenReady(t.Context(), "nats://host:port")
	expect(t, err, ringpost.CodeInvalidArgument, "server URL")
}

func TestWaitingForANodeEndsWithTheContext(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	_, err := ringpost.ConnectWhenReady(lateContext{ctx}, "127.0.0.1:1")
	if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, nats.ErrNoServers) {
		t.Errorf("got the error %v without a node", err)
	}
}

// lateContext ends well after its deadline, as a context does on a busy machine.
type lateContext struct{ context.Context }

func (c lateContext) Deadline() (time.Time, bool) {
	deadline, ok := c.Context.Deadline()
	return deadline.Add(-190 * time.Millisecond), ok
}

func TestNamesAreEscaped(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	for _, name := range []string{"a.b", ".a..b.", "eu orders", "100%", "*", "a.>", "größe"} {
		keys := make(chan string, 1)
		serve(t, client, name, func(_ context.Context, job *ringpost.Job) ([]byte, error) {
			if job.IsMessage {
				keys <- job.Key
			}
			return job.Data, nil
		})
		expectEcho(t, client, name)
		must(t, client.Publish(t.Context(), name, nil, ringpost.WithKey(name)))
		if key := <-keys; key != name {
			t.Errorf("the key %q has arrived as %q", name, key)
		}
	}
}

func TestFailingHandlers(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		switch string(job.Data) {
		case "nil":
			return nil, (*ringpost.JobError)(nil)
		case "panic":
			panic("out of pizza")
		case "exit":
			runtime.Goexit()
		case "wrap":
			return nil, fmt.Errorf("wrapped: %w", &ringpost.JobError{Code: "NO_GPU", Reason: "none left"})
		case "nested":
			return client.Call(t.Context(), "nobody", nil, ringpost.WithFailFast())
		case "code":
			return nil, &ringpost.JobError{Code: "two\nlines", Reason: "why"}
		case "verbose":
			return nil, errors.New(strings.Repeat("é", 5000))
		case "ignore":
			_ = job.Send(make([]byte, 9<<20))
		}
		return job.Data, nil
	})
	for data, want := range map[string][2]string{
		"nil":   {ringpost.CodeWorkerError, "nil *JobError"},
		"panic": {ringpost.CodeWorkerError, "out of pizza"}, "exit": {ringpost.CodeWorkerError, "goroutine"},
		"nested": {ringpost.CodeWorkerError, ringpost.CodeNoWorker}, "code": {ringpost.CodeWorkerError, "two\nlines: why"},
		"wrap": {"NO_GPU", "wrapped: none left"}, "verbose": {ringpost.CodeWorkerError, "éé"}, "ignore": {ringpost.CodeTooLarge, "a chunk"},
	} {
		_, err := client.Call(t.Context(), t.Name(), []byte(data))
		expect(t, err, want[0], want[1])
		expectEcho(t, client, t.Name())
	}
}

// logLines receives the output of the default logger.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

func explode() { panic("out of pizza") }

func TestPanicsAndUnseenErrorsAreLogged(t *testing.T) {
	lines := make(logLines, 16)
	log.SetOutput(lines)
	defer log.SetOutput(os.Stderr)
	client := connect(t, os.Getenv("RP_NATS"))
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		if !job.IsMessage {
			explode()
		}
		return nil, errors.New("bad message")
	})
	_, err := client.Call(t.Context(), t.Name(), nil)
	expect(t, err, ringpost.CodeWorkerError, "out of pizza")
	must(t, client.Publish(t.Context(), t.Name(), nil))
	for _, expected := range []string{".explode(", "bad message"} {
		line := <-lines
		if !strings.Contains(line, expected) || !strings.Contains(line, "ERROR") || !strings.Contains(line, "attempt=1") {
			t.Errorf("the log has %q instead of an error with %q and the attempt", line, expected)
		}
	}
}

func TestAResultHasNoSizeLimit(t *testing.T) {
	client, data := connect(t, os.Getenv("RP_NATS")), bytes.Repeat([]byte("pizza"), 4<<20)
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		return data[:number(string(job.Data))], nil
	})
	const limit = 8320 << 10 // the default of limits.message_bytes
	for _, size := range []int{limit, limit + 1, len(data)} {
		response, err := client.Call(t.Context(), t.Name(), fmt.Append(nil, size))
		if !bytes.Equal(response, data[:size]) {
			t.Errorf("a result of %d bytes has arrived with %d bytes, %v", size, len(response), err)
		}
	}
}

// The writer sends a large result from the job's buffer, which later jobs reuse, and the handler reuses its own bytes.
func TestLargeResultsStayIntact(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	var result []byte
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		result = append(result[:0], job.Data...)
		return result, nil
	})
	var callers sync.WaitGroup
	for caller := range 8 {
		callers.Go(func() {
			for i := range 8 {
				data := bytes.Repeat([]byte{byte(8*caller + i)}, 30_000*(i+1))
				response, err := client.Call(t.Context(), t.Name(), data)
				if err != nil || !bytes.Equal(response, data) {
					t.Errorf("the response to %d bytes differs, or has the error %v", len(data), err)
				}
			}
		})
	}
	callers.Wait()
}

func TestAJobOfATestRecordsItsChunks(t *testing.T) {
	job, buffer := &ringpost.Job{}, []byte("a")
	must(t, job.Send(buffer))
	buffer[0] = 'b'
	must(t, job.Send(buffer))
	if !slices.EqualFunc(job.Sent(), [][]byte{[]byte("a"), []byte("b")}, bytes.Equal) {
		t.Errorf("the job has the chunks %q", job.Sent())
	}
}

func TestCancelledJobKeepsItsSlot(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	var running atomic.Int32
	serve(t, client, t.Name(), func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
		if running.Add(1) > 1 {
			t.Error("two handlers share one slot")
		}
		defer running.Add(-1)
		if len(job.Data) == 0 {
			_ = job.Send(nil)
			<-ctx.Done()
			time.Sleep(100 * time.Millisecond)
		}
		return job.Data, nil
	})
	for _, err := range client.Stream(t.Context(), t.Name(), nil) {
		must(t, err)
		break
	}
	expectEcho(t, client, t.Name())
}

// The node frees the slot of a job that has failed with an oversized chunk, unless the worker reports its handler.
func TestFailedJobKeepsItsSlotUntilItsHandlerReturns(t *testing.T) {
	client, release := connect(t, os.Getenv("RP_NATS")), make(chan struct{})
	defer close(release)
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		_ = job.Send(make([]byte, 9<<20))
		<-release
		return nil, nil
	})
	_, err := client.Call(t.Context(), t.Name(), nil)
	expect(t, err, ringpost.CodeTooLarge, "")
	serve(t, client, t.Name(), echo)
	for range 4 {
		expectEcho(t, client, t.Name())
	}
}

func TestSlotsChangeUnderLoad(t *testing.T) {
	const jobs, most = 400, 3
	client := connect(t, os.Getenv("RP_NATS"))
	var slots ringpost.Slots
	var started, running atomic.Int32
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		defer running.Add(-1)
		if running.Add(1) > most || job.Attempt != 1 {
			t.Errorf("attempt %d runs among %d handlers", job.Attempt, running.Load())
		}
		count := int(started.Add(1)) % (most + 1)
		if count == 0 {
			time.AfterFunc(time.Millisecond, func() { _ = slots.Set(most) })
			return job.Data, nil
		}
		return job.Data, errors.Join(slots.Set(0), slots.Set(count))
	}, ringpost.WithSlotsFrom(&slots))
	var requesters sync.WaitGroup
	for range jobs {
		requesters.Go(func() { expectEcho(t, client, t.Name()) })
	}
	must(t, slots.Set(1))
	requesters.Wait()
	if started.Load() != jobs {
		t.Errorf("%d handlers have run for %d jobs", started.Load(), jobs)
	}
	expect(t, slots.Set(-1), ringpost.CodeInvalidArgument, "slots")
}

func TestNestedRejectionIsAnError(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	serve(t, client, t.Name(), func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
		if len(job.Data) > 0 {
			return nil, fmt.Errorf("backend: %w", ringpost.Reject("full"))
		}
		return client.Call(ctx, t.Name(), []byte("inner"))
	}, ringpost.WithSlots(2))
	_, err := client.Call(t.Context(), t.Name(), nil)
	expect(t, err, ringpost.CodeWorkerError, "backend: full")
}

func TestHandlerContext(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	causes := make(chan error, 1)
	serve(t, client, t.Name(), func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
		child, cancel := context.WithCancel(ctx)
		defer cancel()
		_ = job.Send(nil)
		<-child.Done()
		causes <- job.Send(nil)
		return nil, child.Err()
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, err := range client.Stream(ctx, t.Name(), nil) {
		if cancel(); err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("a cancelled job gives %v", err)
		}
	}
	expect(t, <-causes, ringpost.CodeCancelled, "")
}

// Both connections break after every 5,000 chunks, while the jobs stream as fast as their credit allows.
func TestStreamsSurviveDisconnects(t *testing.T) {
	const jobs, chunks = 8, 10000
	proxies := []*proxy{newProxy(t), newProxy(t)}
	chunk := func(i int) []byte { return bytes.Repeat(fmt.Append(nil, i), i%50) }
	var started, received atomic.Int32
	serve(t, connect(t, proxies[0].url), t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		started.Add(1)
		for i := range chunks {
			if err := job.Send(chunk(i)); err != nil {
				return nil, err
			}
		}
		return nil, nil
	}, ringpost.WithSlots(jobs/2))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	client := connect(t, proxies[1].url)
	var requesters sync.WaitGroup
	for range jobs {
		requesters.Go(func() {
			i := 0
			for got, err := range client.Stream(ctx, t.Name(), nil) {
				if err != nil || !bytes.Equal(got, chunk(i)) {
					t.Errorf("chunk %d is %q, %v", i, got, err)
					return
				}
				if n := received.Add(1); n%2500 == 0 {
					proxies[n/2500%2].cut("")
				}
				i++
			}
			if i != chunks {
				t.Errorf("a job has ended after %d chunks", i)
			}
		})
	}
	requesters.Wait()
	if started.Load() != jobs {
		t.Errorf("%d handlers have run for %d jobs", started.Load(), jobs)
	}
}

func TestReconnectsAfterUnknownError(t *testing.T) {
	p := newProxy(t)
	client := connect(t, p.url)
	serve(t, client, t.Name(), echo)
	must(t, client.Publish(t.Context(), t.Name(), nil))
	p.cut("-ERR 'Slow Consumer'\r\n")
	expectEcho(t, client, t.Name())
}

func TestDeadlinesHoldWhileTheNodeIsFrozen(t *testing.T) {
	p := newProxy(t)
	client := connect(t, p.url)
	_, err := client.Call(t.Context(), t.Name(), nil, ringpost.WithFailFast())
	expect(t, err, ringpost.CodeNoWorker, "")
	p.frozen.Lock()
	defer p.frozen.Unlock()
	for range 20 {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err := client.Call(ctx, t.Name(), make([]byte, 1<<20))
		expect(t, err, ringpost.CodeDeadlineExceeded, "")
		cancel()
	}
}

// A worker that is closed during a job fails the job, unless the job may run again. The queues'
// policy makes the node give up a worker soon.
func TestAtMostOnceAfterClose(t *testing.T) {
	requester := connect(t, os.Getenv("RP_NATS"))
	interruptJob := func(queue string, jobOptions []ringpost.JobOption, options ...ringpost.WorkOption) error {
		client, started, outcome := connect(t, os.Getenv("RP_NATS")), make(chan struct{}), make(chan error)
		go client.Work(t.Context(), queue, func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
			if job.IsIdempotent != (jobOptions != nil) {
				t.Errorf("the job of %s has IsIdempotent = %v", queue, job.IsIdempotent)
			}
			close(started)
			<-ctx.Done()
			return nil, nil
		}, options...)
		go func() {
			_, err := requester.Call(t.Context(), queue, nil, jobOptions...)
			outcome <- err
		}()
		<-started
		serve(t, requester, queue, echo)
		client.Close()
		return <-outcome
	}
	must(t, interruptJob("impatient-repeated", nil, ringpost.WithoutAtMostOnce()))
	must(t, interruptJob("impatient-idempotent", []ringpost.JobOption{ringpost.WithIdempotent()}))
	expect(t, interruptJob("impatient-once", nil), ringpost.CodeWorkerLost, "")
}

func TestAtMostOnceSurvivesADisconnectAndCanReject(t *testing.T) {
	p, requester := newProxy(t), connect(t, os.Getenv("RP_NATS"))
	var runs atomic.Int32
	serve(t, connect(t, p.url), t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		runs.Add(1)
		if len(job.Data) == 0 {
			return nil, ringpost.Reject("not here")
		}
		p.cut("")
		return job.Data, nil
	}, ringpost.WithAtMostOnce())
	expectEcho(t, requester, t.Name())
	_, err := requester.Call(t.Context(), t.Name(), nil)
	expect(t, err, ringpost.CodeRejected, "not here")
	if runs.Load() != 2 {
		t.Errorf("%d handlers have run for 2 jobs", runs.Load())
	}
}

func TestIsConnectedAndMaxBytes(t *testing.T) {
	p := newProxy(t)
	client, closed := connect(t, p.url), connect(t, p.url)
	closed.Close()
	if !client.IsConnected() || closed.IsConnected() {
		t.Errorf("IsConnected is %v after Connect, and %v after Close", client.IsConnected(), closed.IsConnected())
	}
	limit := client.MaxBytes()
	must(t, client.Publish(t.Context(), t.Name(), make([]byte, limit)))
	expect(t, client.Publish(t.Context(), t.Name(), make([]byte, limit+1)), ringpost.CodeTooLarge, "")

	p.listener.Close()
	p.cut("")
	// The test's timeout reports a client that stays connected.
	for client.IsConnected() {
		time.Sleep(10 * time.Millisecond)
	}
	if client.MaxBytes() != limit {
		t.Errorf("MaxBytes is %d instead of %d without a connection", client.MaxBytes(), limit)
	}
}

func TestCloseEndsEverything(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	result := make(chan error)
	go func() {
		result <- client.Work(t.Context(), t.Name(), func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
			client.Close()
			<-ctx.Done()
			return nil, nil
		})
	}()
	_, err := client.Call(t.Context(), t.Name(), nil)
	for _, err := range []error{err, <-result, client.Publish(t.Context(), t.Name(), nil), client.Work(t.Context(), t.Name(), echo)} {
		expect(t, err, ringpost.CodeCancelled, "closed")
	}
	// The test's timeout reports any goroutine that stays.
	for stacks := make([]byte, 1<<20); bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("\nringpost.")); {
		time.Sleep(10 * time.Millisecond)
	}
}

// A deafConn dials one connection, and later ones only if it may have a successor.
// Once goesDeaf is set, its reads and then its writes block until it is closed.
type deafConn struct {
	net.Conn
	goesDeaf, isDeaf atomic.Bool
	maySucceed       atomic.Bool
	refusals         atomic.Int32
	closed           context.Context
	noteClosed       context.CancelFunc
}

func (c *deafConn) Dial(network, address string) (_ net.Conn, err error) {
	if c.maySucceed.Load() {
		return net.Dial(network, address)
	}
	if c.Conn != nil {
		c.refusals.Add(1)
		return nil, net.ErrClosed
	}
	c.Conn, err = net.Dial(network, address)
	return c, err
}

func (c *deafConn) Read(buffer []byte) (int, error) {
	if c.goesDeaf.Load() {
		c.isDeaf.Store(true)
		<-c.closed.Done()
	}
	return c.Conn.Read(buffer)
}

func (c *deafConn) Write(data []byte) (int, error) {
	if c.isDeaf.Load() {
		<-c.closed.Done()
	}
	return c.Conn.Write(data)
}

func (c *deafConn) Close() error {
	defer c.noteClosed()
	return c.Conn.Close()
}

func TestABlockedWriteDoesNotHideASilentNode(t *testing.T) {
	conn := &deafConn{}
	conn.closed, conn.noteClosed = context.WithCancel(t.Context())
	client, err := ringpost.Connect(os.Getenv("RP_NATS"), nats.SetCustomDialer(conn))
	must(t, err)
	t.Cleanup(func() { client.Close() })

	conn.goesDeaf.Store(true)
	// The test's timeout reports a client that does not search.
	for conn.refusals.Load() < 3 {
		time.Sleep(10 * time.Millisecond)
	}
	if conn.closed.Err() != nil || client.IsConnected() {
		t.Errorf("the silent connection has the error %v, and IsConnected is %v", conn.closed.Err(), client.IsConnected())
	}
	conn.maySucceed.Store(true)
	select {
	case <-conn.closed.Done():
	case <-time.After(time.Minute):
		t.Error("the client has kept its connection")
	}
	for !client.IsConnected() {
		time.Sleep(10 * time.Millisecond)
	}
	must(t, client.Publish(t.Context(), t.Name(), nil))
}
