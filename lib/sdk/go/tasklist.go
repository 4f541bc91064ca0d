// SPDX-License-Identifier: Apache-2.0

// This file lists the tasks of a queue.

package ringpost

import (
	"context"
	"encoding/json"
	"time"
)

// A TaskQuery selects a page of [Client.Tasks]. The zero value asks for the first 100 tasks in any state.
type TaskQuery struct {
	State  TaskState `json:"state,omitempty"`
	Limit  int       `json:"limit,omitempty"`  // the most tasks in the page, up to 1000
	Cursor string    `json:"cursor,omitempty"` // the Cursor of the previous page
}

// A TaskPage is a result of [Client.Tasks]. Any page may be shorter than its limit, but only the last can be empty.
type TaskPage struct {
	Tasks  []ListedTask
	Cursor string // empty after the last page
}

// A ListedTask is a task in a [TaskPage]. Its status has no history, traceback or fingerprint.
type ListedTask struct {
	TaskStatus
	ID  string
	Age time.Duration // since the task's end, or since the submission of an unfinished task
}

// Tasks returns a page of a queue's tasks, oldest first. The user needs read permission on /q/QUEUE/t/. Any error is a
// [*JobError].
func (c *Client) Tasks(ctx context.Context, queue string, selection TaskQuery) (TaskPage, error) {
	if ctx == nil {
		return TaskPage{}, errNilContext()
	}
	if err := checkName("queue name", queue); err != nil {
		return TaskPage{}, err
	}
	// A node searches only a part of the queue for one query, and may find nothing there.
	for {
		page, err := c.askPage(ctx, queue, selection)
		if err != nil || len(page.Tasks) > 0 || page.Cursor == "" {
			return page, err
		}
		selection.Cursor = page.Cursor
	}
}

func (c *Client) askPage(ctx context.Context, queue string, selection TaskQuery) (TaskPage, error) {
	request, _ := json.Marshal(selection) // Strings and numbers cannot fail.
	data, err := c.Task(queue, "").repeatQuery(ctx, "LIST", request, nil)
	if err != nil {
		return TaskPage{}, err
	}
	var fields struct {
		Cursor string
		Tasks  []struct {
			ListedTask
			AgeMs int64 `json:"age_ms"`
		}
	}
	if err := json.Unmarshal(data, &fields); err != nil {
		return TaskPage{}, errorf(CodeInternal, "the node's list of the tasks of queue %q is malformed: %v", queue, err)
	}
	page := TaskPage{Cursor: fields.Cursor}
	for _, row := range fields.Tasks {
		row.Age = time.Duration(row.AgeMs) * time.Millisecond
		c.Task(queue, row.ID).adoptErrors(&row.TaskStatus)
		page.Tasks = append(page.Tasks, row.ListedTask)
	}
	return page, nil
}
