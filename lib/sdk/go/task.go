// SPDX-License-Identifier: Apache-2.0

// This file submits tasks, and asks about them. Every query about a task is idempotent, so the client can repeat any of them.

package ringpost

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"strconv"
	"time"
)

// resultWaitMax is the longest wait of one query. A node keeps a wait for so long even if its caller has left.
const resultWaitMax = time.Minute

// lastStatusWait is the longest time by which a slow node delays the return of [Task.Result] beyond its deadline.
const lastStatusWait = 250 * time.Millisecond

// A TaskState tells how far a task has come.
type TaskState string

// These are the states of a task. The last three are final.
const (
	TaskWaiting   TaskState = "waiting" // for a worker
	TaskDelayed   TaskState = "delayed" // until the time of WithDelay or of a retry
	TaskRunning   TaskState = "running"
	TaskSucceeded TaskState = "succeeded"
	TaskFailed    TaskState = "failed"
	TaskCancelled TaskState = "cancelled"
)

// IsFinal reports whether a task in this state has its outcome.
func (s TaskState) IsFinal() bool { return s == TaskSucceeded || s == TaskFailed || s == TaskCancelled }

// A TaskStatus describes a task at one moment.
type TaskStatus struct {
	State   TaskState
	Attempt int       // 0 before the first delivery
	Error   *JobError // the last error of the task, or nil
	// Progress is the last value of [Job.SetProgress] while the task runs, and otherwise empty.
	Progress string
	// Fingerprint is the number that the submitter has derived from the data or given with [WithFingerprint], or 0.
	Fingerprint uint64 `json:",string"`
	// History has the workers, times and causes of the attempts. Only [Task.Status] sets it.
	History *TaskHistory
}

// A Task refers to a message that keeps its outcome. Any number of goroutines can use a Task at the same time.
//
// Any error of a method is a [*JobError]. An unknown or expired id gives [CodeNotFound]. While no node can answer, a method
// keeps trying until its context ends. Without a deadline, all methods but [Task.Result] give up after 30 s.
type Task struct {
	Queue, ID string
	// Created tells that [Client.Submit] has created the task, and is false if the queue already knew the id of [WithID].
	// A submission that the client has repeated after a lost reply can find its own task, and then gives false.
	Created bool

	client   *Client
	idPrefix string // of a function's task
}

// Key returns the id within the queue, which ringpostctl and the logs show. For a function's task, that is FUNCTION:ID.
func (t *Task) Key() string { return t.idPrefix + t.ID }

// Task refers to a task that any process has submitted. The call sends nothing.
func (c *Client) Task(queue, id string) *Task { return &Task{Queue: queue, ID: id, client: c} }

// Submit enqueues a task, and returns when the queue has the task. A task runs at least once. While the queue knows the id
// of [WithID], a further submission changes nothing. It returns the same task, or [CodeIDReused] if its data differs.
//
// Submit keeps trying until ctx ends, or for 30 s if ctx has no deadline. ctx has no effect on the task itself. Any error is
// a [*JobError]. After [CodeOutcomeUnknown], [CodeDeadlineExceeded] or [CodeCancelled], the task may be in the queue, and
// the error's TaskID lets the caller ask about the task or submit it again.
func (c *Client) Submit(ctx context.Context, queue string, data []byte, options ...TaskOption) (*Task, error) {
	return c.submit(ctx, queue, "", data, options)
}

func (c *Client) submit(ctx context.Context, queue, idPrefix string, data []byte, options []TaskOption) (*Task, error) {
	randomID := rand.Text()
	options = append([]TaskOption{WithID(randomID)}, options...)
	header, err := headerOf(queue, options, TaskOption.applyToTask)
	if err != nil {
		return nil, err
	}
	task := c.Task(queue, header.Get(attributePrefix+idAttribute))
	task.idPrefix = idPrefix
	header.Set(attributePrefix+idAttribute, task.Key())
	var fingerprint uint64
	if chosen := header.Get(fingerprintHeader); chosen == "0" {
		delete(header, fingerprintHeader)
	} else if chosen == "" && task.ID != randomID {
		fingerprint = fingerprintOf(data, header)
		header.Set(fingerprintHeader, strconv.FormatUint(fingerprint, 10))
	}
	answer, err := task.ask(ctx, "SUBMIT", data, header)
	if err != nil {
		return nil, err
	}
	var receipt struct{ Created bool }
	if err := json.Unmarshal(answer, &receipt); err != nil {
		return nil, errorf(CodeInternal, "the node's confirmation of task %q is malformed: %v", task.ID, err)
	}
	// Only this call can have submitted the random id.
	task.Created = receipt.Created || task.ID == randomID
	if !task.Created && fingerprint != 0 {
		if err := task.checkFingerprint(ctx, fingerprint); err != nil {
			return nil, err
		}
	}
	return task, nil
}

// Status returns the task's state, without waiting for a change.
func (t *Task) Status(ctx context.Context) (TaskStatus, error) { return t.askStatus(ctx, "STATUS") }

// Cancel removes a task that waits, or cancels the context of its handler, and returns the resulting status. A task that
// has finished keeps its outcome.
func (t *Task) Cancel(ctx context.Context) (TaskStatus, error) { return t.askStatus(ctx, "CANCEL") }

// Retry runs a failed task again with fresh attempts, and returns the resulting status. Any other task is unchanged.
func (t *Task) Retry(ctx context.Context) (TaskStatus, error) { return t.askStatus(ctx, "RETRY") }

// Forget deletes the task's outcome, and reports whether the id is now free. An unfinished task is unchanged. An unknown
// id is no error, because a query that is repeated after a lost reply finds no task.
func (t *Task) Forget(ctx context.Context) (bool, error) {
	status, err := t.askStatus(ctx, "FORGET")
	var refusal *JobError
	if errors.As(err, &refusal) && refusal.Code == CodeNotFound {
		return true, nil
	}
	return status.State.IsFinal(), err
}

// Result waits until the task has finished, and returns its result. The wait does not poll, and survives the loss of any
// node. The end of ctx ends only the wait.
//
// A task that has failed or was cancelled gives its own error, whose TaskState is set. Only the end of the wait matches
// [context.DeadlineExceeded] or [context.Canceled]. After a deadline, the error's reason has the task's state and last
// error, if a node reports them within a further 250 ms.
func (t *Task) Result(ctx context.Context) ([]byte, error) {
	if err := t.check(ctx); err != nil {
		return nil, err
	}
	for {
		r := t.client.repeat(ctx, func() (reply, bool) {
			r := t.client.ask(ctx, t.resultQuery(ctx))
			// A node that has too many waits refuses a further one for now.
			isTransient := isInterruption(r.code()) || r.code() == CodeOverloaded
			return r, hasOwnError(r) || !isTransient
		})
		switch {
		case r.err == nil:
			return r.data, nil
		case hasOwnError(r):
			return nil, t.errorOf(r.err, stateOf(r))
		case ctx.Err() == context.DeadlineExceeded:
			return nil, t.deadlineError()
		case ctx.Err() != nil:
			return nil, t.errorOf(contextError(ctx).(*JobError), "")
		case r.code() != CodeDeadlineExceeded:
			return nil, t.errorOf(r.err, "")
		}
	}
}

// deadlineError returns the error of a wait that has reached its deadline, and tells why the task has no outcome yet.
func (t *Task) deadlineError() error {
	err := t.errorOf(errDeadline().(*JobError), "")
	ctx, cancel := context.WithTimeout(context.Background(), lastStatusWait)
	defer cancel()
	// The query is not repeated, so a client without a connection returns at once.
	r := t.client.ask(ctx, query{prefix: taskPrefix + "STATUS", queue: t.Queue, data: []byte(t.Key())})
	var status TaskStatus
	if r.err != nil || json.Unmarshal(r.data, &status) != nil || status.State.IsFinal() {
		return err
	}
	err.Reason += "; the task is " + string(status.State)
	if status.Error != nil {
		err.Reason += ", and its last error was " + status.Error.Code + ": " + status.Error.Reason
	}
	return err
}

// resultQuery returns a query that the node keeps no longer than the deadline of ctx.
func (t *Task) resultQuery(ctx context.Context) query {
	wait := resultWaitMax
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		wait = min(wait, max(time.Until(deadline), 0)+time.Millisecond)
	}
	header := Header{attributePrefix + "Timeout-Ms": {strconv.FormatInt(wait.Milliseconds(), 10)}}
	return query{prefix: taskPrefix + "RESULT", queue: t.Queue, data: []byte(t.Key()), header: header, isWait: true}
}

// stateOf returns the state in the reply to a resultQuery, which is empty unless the node has found the task.
func stateOf(r reply) TaskState { return TaskState(r.header.Get(attributePrefix + "Task-State")) }

// hasOwnError reports whether the error in the reply to a resultQuery is the task's outcome.
func hasOwnError(r reply) bool { return stateOf(r) == TaskFailed || stateOf(r) == TaskCancelled }

// isInterruption reports whether a query has failed with a node, and may succeed later.
func isInterruption(code string) bool { return code == CodeUnavailable || code == CodeOutcomeUnknown }

func (t *Task) askStatus(ctx context.Context, verb string) (TaskStatus, error) {
	data, err := t.ask(ctx, verb, []byte(t.Key()), nil)
	if err != nil {
		return TaskStatus{}, err
	}
	var status TaskStatus
	if err := json.Unmarshal(data, &status); err != nil {
		return TaskStatus{}, errorf(CodeInternal, "the node's status of task %q is malformed: %v", t.ID, err)
	}
	t.adoptErrors(&status)
	return status, nil
}

// adoptErrors makes the errors of a decoded status name the task.
func (t *Task) adoptErrors(status *TaskStatus) {
	if status.Error != nil {
		status.Error = t.errorOf(status.Error, status.State)
	}
	if status.History == nil {
		return
	}
	for i, attempt := range status.History.Attempts {
		if attempt.Error != nil {
			status.History.Attempts[i].Error = t.errorOf(attempt.Error, status.State)
		}
	}
}

// ask checks the names of the task, and then works as repeatQuery.
func (t *Task) ask(ctx context.Context, verb string, data []byte, header Header) ([]byte, error) {
	if err := t.check(ctx); err != nil {
		return nil, err
	}
	return t.repeatQuery(ctx, verb, data, header)
}

// repeatQuery repeats a query until a node has answered, and returns the reply's data.
func (t *Task) repeatQuery(ctx context.Context, verb string, data []byte, header Header) ([]byte, error) {
	ctx, cancel := withPatience(ctx)
	defer cancel()
	var doubt *JobError // of a query that may have taken effect
	r := t.client.repeat(ctx, func() (reply, bool) {
		r := t.client.ask(ctx, query{prefix: taskPrefix + verb, queue: t.Queue, data: data, header: header})
		if r.code() == CodeOutcomeUnknown {
			doubt = r.err
		}
		return r, !isInterruption(r.code())
	})
	switch r.code() {
	case "":
		return r.data, nil
	case CodeUnavailable, CodeOverloaded:
		// These codes promise that nothing has happened.
		return nil, t.errorOf(cmp.Or(doubt, r.err), "")
	default:
		return nil, t.errorOf(r.err, "")
	}
}

func (t *Task) check(ctx context.Context) error {
	if ctx == nil {
		return errNilContext()
	}
	return cmp.Or(checkName("queue name", t.Queue), checkName("task id", t.ID), checkName("task id", t.Key()))
}

// errorOf returns an error that names the task. The state is empty unless the error is the task's own.
func (t *Task) errorOf(cause *JobError, state TaskState) *JobError {
	err := clientError(cause.Code, cause.Reason)
	err.TaskID, err.TaskState = t.ID, state
	err.Frame, err.Traceback = cause.Frame, cause.Traceback
	return err
}
