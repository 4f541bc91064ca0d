// SPDX-License-Identifier: Apache-2.0

// This file tells a queue the limit of a function's attempts, if the submitter of a task has left that limit open.

package ringpost

// ceilingHeader marks a task whose limit on attempts may be lowered by its function.
const ceilingHeader = "attempts-ceiling"

// noteLimit decides whether the queue must learn a limit for a new task.
func (w *worker) noteLimit(job *Job, hasDefaultAttempts bool) {
	if w.attemptsOf == nil || !hasDefaultAttempts && job.HeaderValue(ceilingHeader) == "" {
		return
	}
	job.limit = w.attemptsOf(job)
	// A crash in the last attempt must not start another attempt.
	job.awaitsLimit = job.limit > 0 && job.Attempt >= job.limit
}

// sendLimit reports the limit of a task that has one.
func (job *Job) sendLimit() {
	switch w := job.worker; {
	case job.limit == 0 || w.state != open:
	case w.nodeTakesLimits:
		w.command("limit").number(job.id).number(uint64(job.limit)).send()
	default:
		job.confirm("0") // Such a node sends no confirmation.
	}
}
