// SPDX-License-Identifier: Apache-2.0

// This file defines the error of a job or a message, and its codes.

package ringpost

import (
	"context"
	"fmt"
)

// These are the codes of a [JobError]. A worker can also use codes of its own.
const (
	CodeCancelled        = "CANCELLED"         // The requester or an operator cancelled the job, or the client was closed.
	CodeDeadlineExceeded = "DEADLINE_EXCEEDED" // The deadline passed.
	CodeInternal         = "INTERNAL"          // No other code applies.
	CodeInvalidArgument  = "INVALID_ARGUMENT"  // The queue's name or an option is invalid.
	CodeNoWorker         = "NO_WORKER"         // No worker has the needed capabilities, or WithFailFast found no worker.
	CodeOutcomeUnknown   = "OUTCOME_UNKNOWN"   // A node has failed. The job may have run, or the message may be enqueued.
	CodeOverloaded       = "OVERLOADED"        // The queue has shed the job or is full, or the node has reached a limit.
	CodePermissionDenied = "PERMISSION_DENIED" // The user lacks the permission for the queue, or the login is refused.
	CodeRejected         = "REJECTED"          // Every capable worker rejected the job, or its worker did so after a chunk.
	CodeTooLarge         = "TOO_LARGE"         // The data or a chunk exceeds the size limit.
	CodeUnavailable      = "UNAVAILABLE"       // No node could take the request. Nothing was enqueued.
	CodeWorkerError      = "WORKER_ERROR"      // The handler returned an error or panicked.
	CodeWorkerLost       = "WORKER_LOST"       // The worker disappeared after it had started the job.
)

// A JobError tells why a job, a publication or a worker has failed. Every method of [Client] reports its errors with this
// type. A [Handler] can return a JobError of its own to choose the code that the requester gets.
type JobError struct {
	Code   string // one of the Code constants, or a worker's own code
	Reason string // a text for people

	// isFromClient marks the errors that a Client has returned. Such an error is not about the job whose handler passes it on.
	isFromClient bool
}

// Error returns the code and the reason.
func (e *JobError) Error() string { return "ringpost: " + e.Code + ": " + e.Reason }

// Is lets errors.Is match [context.DeadlineExceeded] and [context.Canceled] with the corresponding codes.
func (e *JobError) Is(target error) bool {
	if e == nil {
		return false
	}
	return target == context.DeadlineExceeded && e.Code == CodeDeadlineExceeded ||
		target == context.Canceled && e.Code == CodeCancelled
}

// Reject returns an error with which a [Handler] passes its job or message to another worker. The error is a [*JobError]
// with [CodeRejected]. The job fails with that code instead if the handler has sent a chunk, or if every capable worker
// has rejected the job.
func Reject(reason string) error { return &JobError{Code: CodeRejected, Reason: reason} }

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
