// SPDX-License-Identifier: Apache-2.0

// This file defines the error of a job, a task or a message, and its codes.

package ringpost

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// These are the codes of a [JobError]. A worker can also use codes of its own.
const (
	CodeCancelled        = "CANCELLED"         // The requester or an operator cancelled the job, or the client was closed.
	CodeDeadlineExceeded = "DEADLINE_EXCEEDED" // The deadline passed.
	CodeIDReused         = "ID_REUSED"         // The id of a submission belongs to a task with other data.
	CodeInternal         = "INTERNAL"          // No other code applies.
	CodeInvalidArgument  = "INVALID_ARGUMENT"  // The queue's name or an option is invalid.
	CodeNoWorker         = "NO_WORKER"         // No worker has the needed capabilities, or WithFailFast found no worker.
	CodeNotFound         = "NOT_FOUND"         // The id of a task is unknown, or its outcome has expired.
	CodeOutcomeUnknown   = "OUTCOME_UNKNOWN"   // A node has failed. The job may have run, or the message may be enqueued.
	CodeOverloaded       = "OVERLOADED"        // The queue has shed the job or is full, or the node has reached a limit.
	CodePermissionDenied = "PERMISSION_DENIED" // The user lacks the permission for the queue, or the login is refused.
	CodeRejected         = "REJECTED"          // Every capable worker rejected the job, or its worker did so after a chunk.
	CodeTooLarge         = "TOO_LARGE"         // The data, a chunk or a task's result exceeds the size limit.
	CodeUnavailable      = "UNAVAILABLE"       // No node could take the request. Nothing was enqueued.
	CodeWorkerError      = "WORKER_ERROR"      // The handler returned an error or panicked.
	CodeWorkerLost       = "WORKER_LOST"       // The worker disappeared after it had started the job.
)

// A JobError tells why a job, a task, a publication or a worker has failed. Every method of [Client] reports its errors with this
// type. A [Handler] can return a JobError of its own to choose the code that the requester gets.
type JobError struct {
	Code   string // one of the Code constants, or a worker's own code
	Reason string // a text for people

	// Frame and Traceback tell where the worker's handler has panicked or raised an exception, or are empty. The error of a
	// task has them in [Task.Status]. The text of Error has neither.
	Frame, Traceback string

	// Retryable gives a task another attempt after a handler's own error, which would otherwise end the task.
	Retryable bool

	// TaskID is the id of the task that the error concerns, or empty.
	TaskID string
	// TaskState is set only if the error is the task's own, and not that of a call about the task.
	TaskState TaskState
	// Task is set only with [CodeIDReused], and refers to the first task with the id.
	Task *Task

	retry      retryChoice
	retryAfter time.Duration // for retryRequested

	// isFromClient marks the errors that a Client has returned. Such an error is not about the job whose handler passes it on.
	isFromClient bool
	// isLoss marks the error of a job that was lost with a node.
	isLoss bool
	// isLateCrash marks the error of a job whose worker has crashed after a chunk. A node gives no such job to another worker.
	isLateCrash bool
}

// A retryChoice tells what follows a handler's error for a task or a plain message.
type retryChoice int

const (
	retryWithBackoff retryChoice = iota
	retryRequested
	retryNever
)

// Error returns the code and the reason. The text has escapes in place of control characters, except line feeds and tabs.
func (e *JobError) Error() string { return printable("ringpost: " + e.Code + ": " + e.Reason) }

// printable makes a text from another program safe for a terminal or a log.
func printable(text string) string {
	var out strings.Builder
	for _, r := range text {
		if r == '\n' || r == '\t' || !unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) {
			out.WriteRune(r)
		} else {
			out.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return out.String()
}

// Is lets errors.Is match [context.DeadlineExceeded] and [context.Canceled] with the corresponding codes. A task's
// own error matches neither.
func (e *JobError) Is(target error) bool {
	if e == nil || e.TaskState != "" {
		return false
	}
	return target == context.DeadlineExceeded && e.Code == CodeDeadlineExceeded ||
		target == context.Canceled && e.Code == CodeCancelled
}

// Reject returns an error with which a [Handler] passes its job or message to another worker. The error is a [*JobError]
// with [CodeRejected]. The job fails with that code instead if the handler has sent a chunk, or if every capable worker
// has rejected the job.
func Reject(reason string) error { return &JobError{Code: CodeRejected, Reason: reason} }

// Retry returns an error with which a [Handler] asks for another attempt at its task or plain message after some time,
// which is cut to at most 49 days. The retry uses an attempt, and is no fault of the worker. For a job, Retry is [Reject].
func Retry(after time.Duration, reason string) error {
	return &JobError{Code: CodeRejected, Reason: reason, retry: retryRequested, retryAfter: min(max(after, 0), delayMax)}
}

// Fail returns an error with which a [Handler] fails for good. A task or a job fails with the code and the reason. A plain
// message is dead-lettered or parked.
func Fail(code, reason string) error { return &JobError{Code: code, Reason: reason, retry: retryNever} }

func errorf(code, format string, args ...any) error {
	return clientError(code, fmt.Sprintf(format, args...))
}

func clientError(code, reason string) *JobError {
	return &JobError{Code: code, Reason: reason, isFromClient: true}
}

func errClosed() error { return clientError(CodeCancelled, "the client is closed") }

func errNilContext() error {
	return clientError(CodeInvalidArgument, "the context is nil; pass context.Background()")
}

func errDeadline() error { return clientError(CodeDeadlineExceeded, "the deadline has passed") }

// contextError describes a context that has ended.
func contextError(ctx context.Context) error {
	if ctx.Err() == context.DeadlineExceeded {
		return errDeadline()
	}
	return clientError(CodeCancelled, context.Cause(ctx).Error())
}

func errNoNode() error {
	return clientError(CodeUnavailable, "no node has taken the request; check that a Ringpost node runs and is reachable")
}
