// SPDX-License-Identifier: Apache-2.0

// This file defines the history in the status of a task.

package ringpost

import (
	"encoding/json"
	"time"
)

// A TaskHistory tells what has happened to a task. The times come from the clock of the queue's node, and are zero if they
// are unknown.
type TaskHistory struct {
	Submitted time.Time     // the time of the submission, or of the last [Task.Retry]
	Waited    time.Duration // from then until the first delivery, or until now
	Attempts  []TaskAttempt // the last failed attempt, if any, and then the running or final attempt
	// Incomplete tells that the queue has lost a part of the history, as in a restart or a failover.
	Incomplete bool
}

// A TaskAttempt is one delivery of a task to a worker.
type TaskAttempt struct {
	Attempt        int       // 1 for the first delivery
	Worker         string    // the worker's name, or empty if a crash has lost the name
	Started, Ended time.Time // Ended is zero while the attempt runs
	Cause          string    // why the attempt has ended, such as "succeeded" or "worker_crashed"
	Error          *JobError // nil unless the attempt has failed
}

// UnmarshalJSON decodes the member `history` of a node's status.
func (h *TaskHistory) UnmarshalJSON(data []byte) error {
	var fields struct {
		SubmittedAtMs int64 `json:"submitted_at_ms"`
		WaitedMs      int64 `json:"waited_ms"`
		Incomplete    bool
		Attempts      []struct {
			TaskAttempt
			StartedAtMs int64 `json:"started_at_ms"`
			EndedAtMs   int64 `json:"ended_at_ms"`
		}
	}
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}
	*h = TaskHistory{Submitted: timeOf(fields.SubmittedAtMs), Waited: time.Duration(fields.WaitedMs) * time.Millisecond,
		Incomplete: fields.Incomplete}
	for _, attempt := range fields.Attempts {
		attempt.Started, attempt.Ended = timeOf(attempt.StartedAtMs), timeOf(attempt.EndedAtMs)
		h.Attempts = append(h.Attempts, attempt.TaskAttempt)
	}
	return nil
}

func timeOf(unixMs int64) time.Time {
	if unixMs == 0 {
		return time.Time{}
	}
	return time.UnixMilli(unixMs)
}
