// SPDX-License-Identifier: Apache-2.0

// These tests cover the tasks of the Go SDK, and a handler's control of retries.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringpost"
)

func submit(t *testing.T, client *ringpost.Client, queue, data string, options ...ringpost.TaskOption) *ringpost.Task {
	t.Helper()
	task, err := client.Submit(t.Context(), queue, []byte(data), options...)
	must(t, err)
	return task
}

func expectResult(t *testing.T, task *ringpost.Task, want string) {
	t.Helper()
	if result, err := task.Result(t.Context()); err != nil || string(result) != want {
		t.Errorf("task %s has the result %q, %v instead of %q", task.ID, result, err, want)
	}
}

// awaitState relies on the test's timeout.
func awaitState(t *testing.T, task *ringpost.Task, state ringpost.TaskState, attempt int) ringpost.TaskStatus {
	t.Helper()
	for {
		status, err := task.Status(t.Context())
		must(t, err)
		if status.State == state && status.Attempt == attempt {
			return status
		}
		if status.State.IsFinal() {
			t.Fatalf("task %s has ended as %+v instead of %s in attempt %d", task.ID, status, state, attempt)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func TestAnotherClientFetchesTheResult(t *testing.T) {
	submitter, reader := connect(t, os.Getenv("RP_NATS")), connect(t, os.Getenv("RP_NATS"))
	const id = "order 17.größe"
	submit(t, submitter, t.Name(), "first", ringpost.WithID(id), ringpost.WithHeader("Size", "large"), ringpost.WithKeep(time.Hour))
	submit(t, submitter, t.Name(), "first", ringpost.WithID(id))
	delayed := submit(t, submitter, t.Name(), "", ringpost.WithDelay(time.Hour))
	awaitState(t, delayed, ringpost.TaskDelayed, 0)
	submitter.Close()

	task := reader.Task(t.Name(), id)
	awaitState(t, task, ringpost.TaskWaiting, 0)
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := task.Result(short); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the end of a wait gives %v", err)
	}
	serve(t, reader, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		return job.Data, job.Send(fmt.Appendf(nil, "%v %v %s %s ", job.IsTask, job.IsMessage, job.Key, job.Header.Get("Size")))
	})
	expectResult(t, task, "true false "+id+" large first")
	awaitState(t, task, ringpost.TaskSucceeded, 1)

	_, err := reader.Task(t.Name(), "unknown").Result(t.Context())
	expect(t, err, ringpost.CodeNotFound, "")
	_, err = reader.Task(t.Name(), "unknown").Cancel(t.Context())
	expect(t, err, ringpost.CodeNotFound, "")
}

func TestTheEndOfAWaitNamesTheStateAndTheLastError(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	serve(t, client, t.Name(), func(context.Context, *ringpost.Job) ([]byte, error) {
		return nil, ringpost.Retry(time.Hour, "the oven is cold")
	})
	task := submit(t, client, t.Name(), "")
	awaitState(t, task, ringpost.TaskDelayed, 1)
	var err error
	// A busy machine can miss the short wait for the status.
	for range 100 {
		short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err = task.Result(short)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the end of a wait gives %v", err)
		}
		if strings.Contains(err.Error(), "the task is") {
			break
		}
	}
	expect(t, err, ringpost.CodeDeadlineExceeded, "the task is delayed, and its last error was WORKER_ERROR: the oven is cold")
}

func TestAKnownIDWithOtherDataIsRefused(t *testing.T) {
	client, id := connect(t, os.Getenv("RP_NATS")), ringpost.WithID("a")
	asJSON := ringpost.WithHeader("Content-Type", "application/json")
	submit(t, client, t.Name(), `{"name": "<alice>", "cents": 1}`, id, asJSON)
	submit(t, client, t.Name(), `{"cents":1,"name":"<alice>"}`, id, asJSON)
	_, err := client.Submit(t.Context(), t.Name(), []byte(`{"cents":1,"name":"bob"}`), id, asJSON)
	expect(t, err, ringpost.CodeIDReused, "other data")
	refusal, _ := errors.AsType[*ringpost.JobError](err)
	// Python and ringpostctl compute this number too.
	if status := awaitState(t, refusal.Task, ringpost.TaskWaiting, 0); status.Fingerprint != 4873583071613388555 {
		t.Errorf("the fingerprint is %d", status.Fingerprint)
	}

	submit(t, client, t.Name(), "alice", ringpost.WithID("b"), ringpost.WithFingerprint(0))
	submit(t, client, t.Name(), "bob", ringpost.WithID("b"))
}

func TestACallerRetriesAndForgetsATask(t *testing.T) {
	client, id := connect(t, os.Getenv("RP_NATS")), ringpost.WithID("a")
	task := submit(t, client, t.Name(), "first", id)
	forget := func(want bool) {
		t.Helper()
		if isFree, err := task.Forget(t.Context()); err != nil || isFree != want {
			t.Fatalf("Forget gives %v, %v", isFree, err)
		}
	}
	forget(false)
	if repeated := submit(t, client, t.Name(), "first", id); !task.Created || repeated.Created {
		t.Errorf("Created is %v, and then %v", task.Created, repeated.Created)
	}
	var calls atomic.Int32
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		if calls.Add(1) == 1 {
			return nil, ringpost.Fail("BROKEN", "try later")
		}
		return job.Data, nil
	})
	awaitState(t, task, ringpost.TaskFailed, 1)
	_, err := task.Retry(t.Context())
	must(t, err)
	expectResult(t, task, "first")
	forget(true)
	forget(true)
	expectResult(t, submit(t, client, t.Name(), "second", id), "second")
}

func TestWrongArgumentsOfTasks(t *testing.T) {
	client, ctx := connect(t, os.Getenv("RP_NATS")), t.Context()
	for _, option := range []ringpost.TaskOption{
		nil, ringpost.WithID(""), ringpost.WithID("a/b"), ringpost.WithID("a "), ringpost.WithAttempts(0), ringpost.WithKeep(time.Millisecond),
	} {
		_, err := client.Submit(ctx, t.Name(), nil, option)
		expect(t, err, ringpost.CodeInvalidArgument, "")
	}
	_, err := client.Submit(nil, t.Name(), nil)
	expect(t, err, ringpost.CodeInvalidArgument, "context")
	_, err = client.Task(t.Name(), "").Result(ctx)
	expect(t, err, ringpost.CodeInvalidArgument, "task id")
}

func TestTheHandlerDecidesHowATaskEnds(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		switch string(job.Data) {
		case "fail":
			return nil, fmt.Errorf("wrapped: %w", ringpost.Fail("BAD_INPUT", "empty"))
		case "late":
			return nil, ringpost.Fail(ringpost.CodeDeadlineExceeded, "too late")
		case "retry":
			return nil, ringpost.Retry(0, "again")
		case "later":
			return nil, ringpost.Retry(time.Hour, "rate limit")
		case "code":
			return nil, &ringpost.JobError{Code: "NO.GPU", Reason: "none left"}
		case "retryable":
			return nil, &ringpost.JobError{Code: "NO.GPU", Reason: "busy", Retryable: true}
		case "nested":
			return client.Task(t.Name(), "unknown").Result(t.Context())
		case "large":
			_ = job.Send(make([]byte, 60))
			return make([]byte, 41), nil
		}
		return nil, errors.New("broken")
	}, ringpost.WithSlots(8))
	var tasks sync.WaitGroup
	for _, want := range []struct {
		data, code, reason string
		attempt            int
	}{
		{"fail", "BAD_INPUT", "wrapped: empty", 1}, {"late", ringpost.CodeDeadlineExceeded, "too late", 1},
		{"retry", ringpost.CodeWorkerError, "again", 2}, {"code", "NO.GPU", "none left", 1},
		{"retryable", "NO.GPU", "busy", 2}, {"nested", ringpost.CodeWorkerError, "NOT_FOUND", 2},
		{"large", ringpost.CodeTooLarge, "100 bytes", 1}, {"error", ringpost.CodeWorkerError, "broken", 2},
	} {
		task := submit(t, client, t.Name(), want.data, ringpost.WithAttempts(2), ringpost.WithMaxBytes(100))
		tasks.Go(func() {
			_, err := task.Result(t.Context())
			expect(t, err, want.code, want.reason)
			failure, _ := errors.AsType[*ringpost.JobError](err)
			if failure == nil || failure.TaskState != ringpost.TaskFailed || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the error %#v is not the task's own", err)
			}
			if status, err := task.Status(t.Context()); status.Attempt != want.attempt {
				t.Errorf("the task %q has the status %+v, %v", want.data, status, err)
			}
		})
	}
	tasks.Wait()
	status := awaitState(t, submit(t, client, t.Name(), "later"), ringpost.TaskDelayed, 1)
	expect(t, status.Error, ringpost.CodeWorkerError, "rate limit")

	_, err := client.Call(t.Context(), t.Name(), []byte("fail"))
	expect(t, err, "BAD_INPUT", "wrapped: empty")
	_, err = client.Call(t.Context(), t.Name(), []byte("later"))
	expect(t, err, ringpost.CodeRejected, "rate limit")
}

func TestAMessageThatFailsForGoodIsADeadLetter(t *testing.T) {
	client, letters := connect(t, os.Getenv("RP_NATS")), make(chan string, 1)
	serve(t, client, "letters", func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		if job.Attempt == 1 {
			return nil, ringpost.Retry(time.Millisecond, "again")
		}
		return nil, ringpost.Fail("BAD_INPUT", "empty")
	})
	serve(t, client, "letters-dead", func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		letters <- string(job.Data)
		return nil, nil
	})
	must(t, client.Publish(t.Context(), "letters", []byte("pizza")))
	<-letters
}

func TestCancellingATaskEndsItsHandler(t *testing.T) {
	client, events := connect(t, os.Getenv("RP_NATS")), make(chan string, 2)
	serve(t, client, t.Name(), func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
		events <- "started"
		<-ctx.Done()
		events <- "cancelled"
		return nil, nil
	})
	task := submit(t, client, t.Name(), "")
	<-events
	if status, err := task.Cancel(t.Context()); status.State != ringpost.TaskCancelled {
		t.Errorf("the cancelled task has the status %+v, %v", status, err)
	}
	<-events
	_, err := task.Result(t.Context())
	expect(t, err, ringpost.CodeCancelled, "")
	if errors.Is(err, context.Canceled) {
		t.Error("the task's own error looks like the end of the wait")
	}
}

// The queue's ack timeout is a second. A stalled machine can miss that time, so any attempt may be the one that lasts.
func TestProgressExtendsTheAckTimeout(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	serve(t, client, "timed-progress", func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
		for start := time.Now(); time.Since(start) < 2*time.Second && ctx.Err() == nil; time.Sleep(time.Millisecond) {
			job.Progress()
		}
		return job.Data, ctx.Err()
	})
	expectResult(t, submit(t, client, "timed-progress", "done", ringpost.WithAttempts(20)), "done")
}

func TestTheStatusShowsTheLastProgress(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	serve(t, client, "progress-value", func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
		for range 100000 {
			job.SetProgress("begun")
		}
		job.SetProgress("nearly done")
		job.Progress()
		<-ctx.Done()
		return nil, ctx.Err()
	})
	task := submit(t, client, "progress-value", "")
	for awaitState(t, task, ringpost.TaskRunning, 1).Progress != "nearly done" {
		time.Sleep(10 * time.Millisecond)
	}
	_, err := task.Cancel(t.Context())
	must(t, err)
}

func TestAChunkIsProgress(t *testing.T) {
	p := newProxy(t)
	client := connect(t, p.url)
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		return nil, job.Send(job.Data)
	})
	expectResult(t, submit(t, client, t.Name(), "done"), "done")
	if !p.hasReported.Load() {
		t.Error("the worker has reported no progress")
	}
}

func TestAResumeTakesARunningTaskOver(t *testing.T) {
	p := newProxy(t)
	client := connect(t, p.url)
	serve(t, client, t.Name(), func(ctx context.Context, job *ringpost.Job) ([]byte, error) {
		p.cut("")
		for !p.hasReported.Load() && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		return fmt.Append(nil, "attempt ", job.Attempt), nil
	})
	expectResult(t, submit(t, client, t.Name(), ""), "attempt 1")
}

func TestThousandsOfWaitsSurviveADisconnect(t *testing.T) {
	const count = 3000
	p := newProxy(t)
	client := connect(t, p.url)
	var submissions, waits sync.WaitGroup
	var submitted, runs atomic.Int32
	for i := range count {
		submissions.Add(1)
		waits.Go(func() {
			task, err := client.Submit(t.Context(), t.Name(), fmt.Append(nil, i))
			if submitted.Add(1) == count/2 {
				p.cut("")
			}
			submissions.Done()
			if err != nil {
				t.Error(err)
				return
			}
			expectResult(t, task, fmt.Sprint(i))
		})
	}
	submissions.Wait()
	p.cut("")
	serve(t, connect(t, os.Getenv("RP_NATS")), t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		runs.Add(1)
		return job.Data, nil
	}, ringpost.WithSlots(64))
	waits.Wait()
	if runs.Load() != count {
		t.Errorf("%d handlers have run for %d tasks", runs.Load(), count)
	}
}

func TestASubmissionWithoutANodeHasItsId(t *testing.T) {
	p := newProxy(t)
	client := connect(t, p.url)
	p.listener.Close()
	p.cut("")
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err := client.Submit(ctx, t.Name(), nil)
	if failure, ok := errors.AsType[*ringpost.JobError](err); !ok || failure.TaskID == "" {
		t.Errorf("the error %#v has no id", err)
	}

	result := make(chan error)
	go func() {
		_, err := client.Task(t.Name(), "a").Result(t.Context())
		result <- err
	}()
	client.Close()
	expect(t, <-result, ringpost.CodeCancelled, "closed")
}

func TestTheFrameOfAPanicIsInTheCodeOfTheApplication(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	task := submit(t, client, t.Name(), "", ringpost.WithAttempts(1))
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		return []byte(strings.Repeat("x", len(job.Data)-1)), nil
	})
	failure := awaitState(t, task, ringpost.TaskFailed, 1).Error
	if !strings.HasPrefix(failure.Frame, "task_test.go:") || !strings.Contains(failure.Traceback, "strings.Repeat") {
		t.Errorf("the error is %#v", failure)
	}
}

func TestAPanicLeavesItsFrameAndTheHistoryNamesTheWorker(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	const delay = 100 * time.Millisecond
	task := submit(t, client, t.Name(), "", ringpost.WithAttempts(1), ringpost.WithDelay(delay))
	serve(t, client, t.Name(), func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		if job.IsTask && job.Waited < delay {
			t.Errorf("the task has waited only %v", job.Waited)
		}
		explode()
		return nil, nil
	}, ringpost.WithName("oven"))
	status := awaitState(t, task, ringpost.TaskFailed, 1)
	_, err := client.Call(t.Context(), t.Name(), nil)
	ofJob, _ := errors.AsType[*ringpost.JobError](err)

	for _, failure := range []*ringpost.JobError{status.Error, ofJob} {
		lines := strings.Split(failure.Traceback, "\n")
		if failure.Reason != "panic: out of pizza" || !strings.HasSuffix(failure.Frame, ".explode") ||
			!strings.Contains(lines[len(lines)-1], "sdk_test.go:") || strings.Contains(failure.Traceback, "0x") {
			t.Errorf("the error is %#v", failure)
		}
	}
	history := status.History
	if history.Incomplete || history.Waited < delay || time.Since(history.Submitted) > time.Hour || len(history.Attempts) != 1 {
		t.Fatalf("the history is %+v", history)
	}
	if a := history.Attempts[0]; a.Worker != "oven" || a.Cause != "error" || a.Started.IsZero() || a.Ended.Before(a.Started) ||
		a.Error.TaskID != task.ID {
		t.Errorf("the attempt is %+v", a)
	}
}

func TestTasksAreListedInPages(t *testing.T) {
	client := connect(t, os.Getenv("RP_NATS"))
	for _, id := range []string{"a", "b", "c", "d"} {
		submit(t, client, t.Name(), "", ringpost.WithID(id))
	}
	_, err := client.Task(t.Name(), "b").Cancel(t.Context())
	must(t, err)

	query := ringpost.TaskQuery{State: ringpost.TaskWaiting, Limit: 2}
	first, err := client.Tasks(t.Context(), t.Name(), query)
	must(t, err)
	query.Cursor = first.Cursor
	second, err := client.Tasks(t.Context(), t.Name(), query)
	must(t, err)
	if len(first.Tasks) != 2 || first.Tasks[1].ID != "c" || len(second.Tasks) != 1 || second.Tasks[0].ID != "d" || second.Cursor != "" {
		t.Errorf("the pages are %+v and %+v", first, second)
	}
	cancelled, err := client.Tasks(t.Context(), t.Name(), ringpost.TaskQuery{State: ringpost.TaskCancelled})
	must(t, err)
	if len(cancelled.Tasks) != 1 || cancelled.Tasks[0].Error.Code != ringpost.CodeCancelled || cancelled.Tasks[0].Error.TaskID != "b" {
		t.Errorf("the cancelled tasks are %+v", cancelled)
	}
	_, err = client.Tasks(t.Context(), t.Name(), ringpost.TaskQuery{State: "broken"})
	expect(t, err, ringpost.CodeInvalidArgument, "state must be")
}

func TestAnErrorIsPrintedAsPlainText(t *testing.T) {
	err := ringpost.Fail("BAD\a", "é\x1b[2J\r\u009b\u202e\n\tnext")
	if want := `ringpost: BAD\a: é\x1b[2J\r\u009b\u202e` + "\n\tnext"; err.Error() != want {
		t.Errorf("the text is %q", err.Error())
	}
}
