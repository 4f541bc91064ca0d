// SPDX-License-Identifier: Apache-2.0

// This file is the worker's side of the recovery of jobs, which proto/sessions.md describes.
//
// A job that does not end at once sends its requester a ticket. After the loss of a node, the requester presents that
// ticket in a rejoin, and the response continues in the rejoin's delivery. A rejoin never starts a handler.

package ringpost

import "time"

const (
	// A job without a chunk sends its ticket within ticketDelay.
	ticketDelay = 150 * time.Millisecond
	// rejoinPatience is how long a job without a delivery waits for its requester. It exceeds RecoveryTime by the time
	// that the requester may need to notice the loss.
	rejoinPatience = 40 * time.Second
	expiryInterval = time.Second
	// Meanwhile the handler may run ahead of its credit, so that it ends and frees its slot even if no rejoin comes. These
	// are the limits of the unconfirmed chunks for one such job, and for all jobs of a worker beyond their credit.
	lostJobBytesMax, excessBytesMax = 16 << 20, 128 << 20
	// A confirmation says only that an inbox has a chunk, so a job keeps keptBytesMin besides the newest confirmed chunk.
	keptBytesMin = 2 * creditBytes
	// The finished jobs of a worker share finishedBytesMax, of which each takes finishedOverheadBytes and its chunks.
	finishedBytesMax, finishedOverheadBytes = 32 << 20, 1 << 10
)

// A ticket is the part of a Job that concerns its recovery.
type ticket struct {
	isOwed bool   // The requester wants a ticket, and the job has none yet.
	secret string // empty without a ticket
	isSent bool
	leg    uint64    // of the latest rejoin
	lostAt time.Time // zero unless a node has lost the delivery
}

// tickets is the part of a worker that concerns the recovery of its jobs.
type tickets struct {
	bySecret      map[string]*Job
	finished      fifo[finishedJob]
	finishedBytes int
	// excessBytes is the size of the chunks beyond their jobs' credit. Lost jobs add to the sum, and expire computes it anew.
	excessBytes int

	isIssueDue, isExpiryDue bool
}

// A finishedJob is a job whose end the node has confirmed, although the requester may lack that end.
type finishedJob struct {
	job   *Job
	leg   uint64
	bytes int
	at    time.Time
}

func (job *Job) isLost() bool { return !job.ticket.lostAt.IsZero() }

// mayRunAhead reports whether the job waits for a rejoin, and has the memory for a further chunk.
func (job *Job) mayRunAhead() bool {
	return job.isLost() && job.unconfirmedBytes() <= lostJobBytesMax && job.worker.tickets.excessBytes <= excessBytesMax
}

// issueTicket makes a running job recoverable, and reports whether the ticket is new. A job that has ended needs none.
func (job *Job) issueTicket() bool {
	if !job.ticket.isOwed || !job.hasBegun || job.state != running {
		return false
	}
	job.ticket = ticket{secret: newToken()}
	job.worker.tickets.bySecret[job.ticket.secret] = job
	return true
}

// sendTicket sends the job's ticket, if the node may lack it.
func (job *Job) sendTicket() {
	job.issueTicket()
	if t := &job.ticket; t.secret != "" && !t.isSent {
		t.isSent = true
		job.worker.command("ticket").number(job.id).send([]byte(t.secret))
	}
}

// issueTicketsSoon gives tickets to the jobs that still run after ticketDelay. One timer serves all jobs.
func (w *worker) issueTicketsSoon() {
	if w.tickets.isIssueDue {
		return
	}
	w.tickets.isIssueDue = true
	w.client.after(ticketDelay, func() {
		w.tickets.isIssueDue = false
		for _, job := range w.jobs {
			if job.issueTicket() {
				job.schedule()
			}
		}
	})
}

// onRevoked handles the end of a delivery. A lost job with a ticket waits for its requester.
func (w *worker) onRevoked(id uint64, isLost bool) {
	job := w.jobs[id]
	switch {
	case id == 0 && isLost:
		w.onNewDispatcher()
	case job != nil && isLost && job.ticket.secret != "":
		w.lose(job)
	default:
		w.forget(job)
	}
}

// onNewDispatcher handles the news that the queue has none of the earlier jobs.
func (w *worker) onNewDispatcher() {
	for _, job := range w.jobs {
		// The ticket can still reach an inbox at another node.
		if job.issueTicket() {
			job.flush()
		}
		if job.ticket.secret != "" {
			w.lose(job)
		} else if job.state == dropped {
			w.forget(job)
		}
	}
}

// lose stops sending for a job. The handler runs on, and the job keeps its id, because a cancellation may still follow.
func (w *worker) lose(job *Job) {
	if job.isLost() {
		return
	}
	job.ticket.lostAt = time.Now()
	if job.slot == slotTaken {
		w.setSlot(job, slotLost)
	}
	job.wakeSenders()
	w.expireSoon()
}

// retain keeps the end of a response that the node has confirmed. A copy takes the job's place, so the request is freed.
func (w *worker) retain(job *Job) {
	kept := &Job{worker: w, ID: job.ID, ticket: job.ticket, state: job.state, failure: job.failure, chunks: job.chunks,
		ctx: jobContext{parent: w.cancelled, deadline: job.ctx.deadline}}
	bytes := finishedOverheadBytes
	if job.failure != nil {
		bytes += len(job.failure.Reason) + len(job.failure.Traceback)
	}
	if job.buffer != nil {
		// A reused buffer can be far larger than its chunks.
		if job.buffer.Cap() > 4*job.buffer.Len() {
			kept.buffer = &chunkBuffer{users: 1}
			kept.buffer.Write(job.buffer.Bytes())
		} else {
			kept.buffer.users++
		}
		bytes += kept.buffer.Cap()
	}
	w.forget(job)
	w.tickets.bySecret[kept.ticket.secret] = kept
	w.tickets.finished.push(finishedJob{kept, kept.ticket.leg, bytes, time.Now()})
	w.tickets.finishedBytes += bytes
	for w.tickets.finishedBytes > finishedBytesMax {
		w.forgetOldestFinished()
	}
	w.expireSoon()
}

func (w *worker) forgetOldestFinished() {
	oldest := w.tickets.finished.pop()
	w.tickets.finishedBytes -= oldest.bytes
	// A rejoin may have given the job a delivery again.
	if oldest.job.ticket.leg == oldest.leg {
		w.forget(oldest.job)
	}
}

func (w *worker) expireSoon() {
	if !w.tickets.isExpiryDue {
		w.tickets.isExpiryDue = true
		w.client.after(expiryInterval, w.expire)
	}
}

// expire forgets the jobs that have waited too long for a rejoin, and cancels their handlers.
func (w *worker) expire() {
	w.tickets.isExpiryDue = false
	for finished := &w.tickets.finished; finished.len() > 0; w.forgetOldestFinished() {
		if time.Since(finished.first().at) < rejoinPatience {
			w.expireSoon()
			break
		}
	}
	w.tickets.excessBytes = 0
	for _, job := range w.jobs {
		w.tickets.excessBytes += max(0, job.unconfirmedBytes()-creditBytes)
		switch {
		case !job.isLost() && job.state != dropped:
		case job.isOverdue():
			w.forget(job)
		default:
			job.wakeSenders()
			w.expireSoon()
		}
	}
	w.leaveIfIdle()
}

// isOverdue reports whether a job that is lost or dropped has waited long enough.
func (job *Job) isOverdue() bool {
	return job.ctx.expiresWithin(0) || job.isLost() && time.Since(job.ticket.lostAt) > rejoinPatience
}

// onRejoin continues a response in a new delivery, from the first chunk that the requester lacks.
func (w *worker) onRejoin(args tokens, secret string) {
	id, event, jobID, leg, position := args.number(), args.number(), args.number(), args.number(), args.number()
	w.revision = max(w.revision, event+1)
	if w.jobs[id] != nil {
		return // A resume has repeated the event.
	}
	job := w.tickets.bySecret[secret]
	if job == nil || job.ID != jobID || leg <= job.ticket.leg || !job.canContinueFrom(position) {
		w.addStandIn(id, failed).failure = &JobError{Code: CodeWorkerLost,
			Reason: "a node was lost, and the worker no longer has the job's response; submit the job again"}
		return
	}
	if w.jobs[job.id] == job {
		delete(w.jobs, job.id)
		if !job.isLost() {
			w.addStandIn(job.id, dropped)
		}
	}
	job.id, job.event, job.ticket = id, event, ticket{secret: secret, leg: leg}
	w.jobs[id] = job
	if job.slot == slotLost {
		w.setSlot(job, slotTaken)
	}
	job.confirmed, job.keptBytes = job.first, 0
	job.confirmChunks(position)
	job.resend()
}

// canContinueFrom reports whether the job has all chunks from a number on, including any final one.
func (job *Job) canContinueFrom(position uint64) bool {
	if job.state == succeeded && position == job.count {
		return false
	}
	return job.first <= position && position <= job.count
}

// addStandIn returns a Job without a handler, which only ends a delivery.
func (w *worker) addStandIn(id uint64, state jobState) *Job {
	job := &Job{worker: w, id: id, state: state, ctx: jobContext{parent: w.cancelled, deadline: time.Now().Add(rejoinPatience)}}
	w.jobs[id] = job
	job.schedule()
	w.expireSoon()
	return job
}
