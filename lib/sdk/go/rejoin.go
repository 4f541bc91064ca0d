// SPDX-License-Identifier: Apache-2.0

// This file is the requester's side of the recovery of jobs, which proto/sessions.md describes.
//
// Each submission of a job is a leg, and has a number of its own. When a node loses a leg, the requester rejoins the
// worker whose ticket it has. If that is impossible, the job fails, or starts again if the job is idempotent.

package ringpost

import (
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	// recoveryAbility stands for tickets and rejoins.
	recoveryAbility = "recovery"
	// RecoveryTime is how long a requester tries to reach a running job again after the loss of a node.
	RecoveryTime = 25 * time.Second
	// returnTime applies instead while the queue lacks the worker, or still has the job's lost leg in place of the new one.
	returnTime = 12 * time.Second
	// restartTime is how long a requester tries to rejoin a job that could start again instead.
	restartTime = 4 * time.Second
	// resubmissionsMax is how often an idempotent job starts again.
	resubmissionsMax = 3
	// crashReason begins the reason of a node's own WORKER_LOST, which has no cause. A handler can use the code too.
	crashReason = "the worker was lost and may have started the job"
)

// idempotence is the option of [WithIdempotent] and [WithIdempotentWhile].
type idempotence struct{ canRestart func() bool }

func (idempotence) applyToJob(Header) error { return nil }

// fullHeader returns the header with which a job goes to the node.
func (job *request) fullHeader() Header {
	if !job.isIdempotent {
		return job.header
	}
	header := Header{idempotentHeader: {"true"}}
	maps.Copy(header, job.header)
	return header
}

// WithIdempotent declares that running the job more than once does no harm. If its worker crashes before the first chunk,
// another worker gets the job. If the loss of a node or of the worker's host takes the job before any of its response has
// reached the caller, and the job cannot be rejoined within seconds, the client submits the job again, at most three times
// and within its deadline. The runs may overlap.
//
// The option repeats neither a handler's error nor an overload.
func WithIdempotent() JobOption { return idempotence{} }

// WithIdempotentWhile works as [WithIdempotent] for a caller of [Client.Stream] that can discard the first chunks. The job
// is submitted again only if canRestart returns true, also if its worker has crashed after a chunk, and the chunks then
// begin anew. The loop's goroutine calls canRestart.
func WithIdempotentWhile(canRestart func() bool) JobOption { return idempotence{canRestart} }

// restartRule returns the function that decides whether a lost job starts again, or nil unless the job is idempotent.
// isCallers tells that the function is that of [WithIdempotentWhile].
func restartRule(options []JobOption, standard func() bool) (canRestart func() bool, isCallers bool) {
	for _, option := range options {
		switch option, isIdempotent := option.(idempotence); {
		case !isIdempotent:
		case option.canRestart != nil:
			canRestart, isCallers = option.canRestart, true
		default:
			canRestart, isCallers = standard, false
		}
	}
	return canRestart, isCallers
}

// A legKind tells which command submits a leg.
type legKind int

const (
	legFirst legKind = iota
	legAgain
	legRejoin
)

// legs is the part of a request that concerns its recovery.
type legs struct {
	kind         legKind
	isIdempotent bool
	submittedAt  time.Time // of the first leg
	hasArrived   bool      // The present leg has had a ticket or a chunk.

	ticket      string
	firstToken  string // of the session that got the ticket
	firstNumber uint64 // of the leg that got the ticket
	rejoins     uint64

	retryingSince time.Time // zero unless the legs since then have not arrived
	pauses        backoff
	isParked      bool // A timer starts the next leg.
	isStalled     bool // The rejoins have failed for so long that an idempotent job should start again.
}

// sendLeg sends the present leg. A later leg has the job's age and its whole timeout, and so keeps the deadline.
func (r *requester) sendLeg(job *request, header Header) {
	now := time.Now()
	if job.submittedAt.IsZero() {
		job.submittedAt = now
	}
	if job.kind == legFirst {
		r.command("submit").number(job.number).number(job.timeoutMs(now)).name(job.queue).send(job.data).header = header
		return
	}
	var command *outbox
	payload := job.data
	if job.kind == legAgain {
		command = r.command("resubmit").number(job.number)
	} else {
		job.rejoins++
		command = r.command("rejoin").number(job.number).number(job.firstNumber).number(job.rejoins).number(job.received)
		payload = []byte(job.firstToken + " " + job.ticket)
	}
	ageMs := uint64(now.Sub(job.submittedAt).Milliseconds())
	command.number(ageMs).number(job.timeoutMs(job.submittedAt)).name(job.queue).send(payload).header = header
}

// timeoutMs returns the time from start until the deadline, or 0 if the queue's policy applies.
func (job *request) timeoutMs(start time.Time) uint64 {
	if job.deadline.IsZero() {
		return 0
	}
	return uint64(min(max(job.deadline.Sub(start).Milliseconds(), 0)+1, timeoutMsMax))
}

// onTicket keeps a worker's ticket. An empty ticket means that the job waits for another worker.
func (r *requester) onTicket(job *request, ticket string) {
	if job.kind != legRejoin {
		job.ticket, job.firstToken, job.firstNumber = ticket, r.token, job.number
	}
	r.noteArrival(job)
}

// noteArrival records that a worker has the present leg.
func (r *requester) noteArrival(job *request) {
	if job.hasArrived {
		return
	}
	job.hasArrived, job.isStalled, job.retryingSince, job.pauses = true, false, time.Time{}, backoff{}
	if job.kind != legRejoin {
		return
	}
	r.client.count("rejoined")
	if job.state == abandoned {
		r.sendCancel(job)
	}
}

// sendCancel cancels a job. With a ticket, the job stays until the node knows whether the worker will be told.
func (r *requester) sendCancel(job *request) {
	switch {
	case job.ticket == "":
		r.command("cancel").number(job.number).send()
	case job.hasArrived: // Otherwise noteArrival follows.
		r.command("cancel").number(job.number).name("wait").send()
	}
}

// onError handles the failure of a leg. Only the node sets the cause, whereas a handler can choose any code.
func (r *requester) onError(job *request, cause string, err *JobError) {
	switch {
	case cause == "lost":
		r.onLoss(job, err)
	case cause == "refused" && r.outlastsRefusal(job, err.Code):
		r.retry(job, err)
	default:
		// A worker answers an unknown ticket with this code.
		err.isLoss = job.kind == legRejoin && !job.hasArrived && err.Code == CodeWorkerLost
		err.isLateCrash = job.received > 0 && err.Code == CodeWorkerLost && strings.HasPrefix(err.Reason, crashReason)
		r.finish(job, err)
	}
}

// outlastsRefusal reports whether a leg that was not enqueued is worth another try, because a failover may be under way.
func (r *requester) outlastsRefusal(job *request, code string) bool {
	switch {
	case job.kind == legRejoin:
		return promisesNoRun(code)
	case job.state == abandoned:
		return false
	case code == CodeUnavailable:
		return job.isIdempotent
	case job.kind == legAgain:
		return code == CodeNoWorker || code == CodeOverloaded
	default: // A node that has restarted does not know that its workers are on their way.
		return code == CodeNoWorker && job.isIdempotent && time.Since(r.client.reconnectedAt) < returnTime
	}
}

// outlastsRefusals lets the requester look for a node with memory for as long as its jobs could be rejoined.
func (r *requester) outlastsRefusals() bool {
	now := time.Now()
	if now.Sub(r.lastRefusal) > RecoveryTime {
		r.firstRefusal = now
	}
	r.lastRefusal = now
	return now.Sub(r.firstRefusal) <= RecoveryTime
}

// patience returns how long the job's legs may fail, if the latest has failed with a code.
func (job *request) patience(code string) time.Duration {
	if code == CodeNoWorker || code == CodeOverloaded && job.kind != legRejoin {
		return returnTime
	}
	return RecoveryTime
}

// onLoss handles a leg that a node has lost, and whose job may be running.
func (r *requester) onLoss(job *request, err *JobError) {
	if job.ticket == "" {
		err.isLoss = true
		r.finish(job, err)
		return
	}
	job.kind, job.data = legRejoin, nil
	r.retry(job, err)
}

// retry gives up a leg, and starts the next one after a pause, unless the legs have failed for too long.
func (r *requester) retry(job *request, err *JobError) {
	if job.retryingSince.IsZero() {
		job.retryingSince = time.Now()
	}
	elapsed := time.Since(job.retryingSince)
	if elapsed > job.patience(err.Code) {
		if job.kind == legRejoin {
			err = errNotRejoined()
		}
		r.finish(job, err)
		return
	}
	// Only the caller's goroutine knows whether the job can start again. That goroutine then abandons this run.
	if job.kind == legRejoin && job.isIdempotent && (elapsed > restartTime || err.Code == CodeNoWorker) {
		job.isStalled = true
		signal(job.wake)
	}
	r.renumber(job) // No later event of the old leg finds the job.
	job.sentIn, job.flow, job.hasArrived = 0, "", false
	r.park(job)
}

func (r *requester) park(job *request) {
	job.isParked = true
	r.client.after(job.pauses.next(0), func() {
		switch {
		case job.state == finished:
		case job.isScheduled: // The writer has yet to pass the old leg's place in its queue.
			r.park(job)
		default:
			job.isParked = false
			r.renumber(job) // The numbers must rise in the order of the submissions.
			if r.state == open {
				r.schedule(job)
			}
		}
	})
}

func (r *requester) renumber(job *request) {
	delete(r.jobs, job.number)
	job.number = r.client.nextNumber()
	r.jobs[job.number] = job
}

func errNotRejoined() *JobError {
	err := clientError(CodeWorkerLost, "the job's worker was cut off or lost its node, and has not come back; submit the job again")
	err.isLoss = true
	return err
}

// promisesNoRun reports whether a code tells the caller that no handler has run the job.
func promisesNoRun(code string) bool {
	return slices.Contains([]string{CodeUnavailable, CodeOverloaded, CodeNoWorker, CodeRejected}, code)
}

// withoutPromise returns the error for a job that may have run before it met err, which may be nil.
func withoutPromise(err error) error {
	if own, ok := err.(*JobError); ok && promisesNoRun(own.Code) {
		return errorf(CodeOutcomeUnknown, "the job may have run, and has then failed with %s: %s", own.Code, own.Reason)
	}
	return err
}

// count adds a job to one of the node's metrics of recoveries. The caller has locked c.mu.
func (c *Client) count(what string) {
	if c.state == online || c.state == draining {
		c.outbox.subject(commandPrefix + "0.count").name(what).send()
	}
}

// after calls f after a delay, with c.mu locked.
func (c *Client) after(delay time.Duration, f func()) {
	time.AfterFunc(delay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		f()
	})
}
