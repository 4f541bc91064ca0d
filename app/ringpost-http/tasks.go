// SPDX-License-Identifier: Apache-2.0

// This file submits a request as a task, and serves the task's URL, which is /tasks/KIND/QUEUE/NAME.
//
// The front door keeps nothing about a task. The task's id in the queue is a hash of the URL's parts and of the name of
// the API key. Every front door therefore finds the task, and the same URL leads another key to another id.
//
// The queue keeps the fingerprint of a request that has an Idempotency-Key. Without API keys, that fingerprint is also the
// secret in the query of the task's URL.

package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ringpost"
)

const (
	tasksPath           = "/tasks/"
	taskStateField      = "Ringpost-Task-State"
	idempotencyKeyField = "Idempotency-Key"
	secretParameter     = "secret"
	// taskWaitMax limits `Prefer: wait`.
	taskWaitMax = time.Minute
	// The results for all keys share one connection to a node, and a fetch cannot be cancelled. So each key has at most this
	// many fetches from a queue under way, and the others wait here, where a client that leaves costs nothing.
	resultFetchesMax = 2
	// fetchTimeout limits the wait for a fetch, and also the fetch itself.
	fetchTimeout = 30 * time.Second
)

// A taskKind tells how to read a task's result. The result itself cannot tell, because a plain result has any bytes.
type taskKind string

const (
	relayedTask taskKind = "q"
	plainTask   taskKind = "jobs"
)

type taskAddress struct {
	queue, id string
}

// selectTask returns the task that has this name for the request's key, in the request's queue.
func (x *exchange) selectTask(client *ringpost.Client, kind taskKind, name string) *ringpost.Task {
	const idBytes = 16
	hash := sha256.Sum256(fmt.Appendf(nil, "%s %q %q", kind, x.key.Name, name))
	x.taskID = fmt.Sprintf("http-%x", hash[:idBytes])
	return client.Task(x.queue, x.taskID)
}

// nameTask returns the client's name for a new task, or a name that nobody can guess.
func nameTask(values []string) (string, error) {
	if len(values) == 0 {
		return rand.Text(), nil
	}
	// The field is a quoted string by its specification, but most clients omit the quotes.
	name := values[0]
	if len(name) >= 2 && strings.HasPrefix(name, `"`) && strings.HasSuffix(name, `"`) {
		name = name[1 : len(name)-1]
	}
	// Clients remove the path segments "." and "..".
	if len(values) > 1 || !isLabel(name) || strings.Trim(name, ".") == "" {
		return "", refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument,
			"Idempotency-Key must be one value of 1 to %d visible ASCII characters, such as a UUID", nameBytesMax)
	}
	return name, nil
}

// taskAttempts is below the default, because an HTTP server may not expect a request to be repeated.
const taskAttempts = 3

// submitTask answers with the URL of a task, once the queue has the task.
func (x *exchange) submitTask(kind taskKind, job *submission) error {
	name, err := nameTask(x.taskNames)
	if err != nil {
		return err
	}
	client := x.door.monitor.client.Load()
	options := []ringpost.TaskOption{ringpost.WithID(x.selectTask(client, kind, name).ID), ringpost.WithAttempts(taskAttempts)}
	for _, option := range job.options {
		options = append(options, option)
	}
	var fingerprint uint64
	if len(x.taskNames) > 0 {
		fingerprint = x.fingerprint(kind, name, job.body)
	}
	options = append(options, ringpost.WithFingerprint(fingerprint))
	if kind == relayedTask {
		options = append(options, ringpost.WithHeader(timeoutHeader, job.timeout.String()))
		if x.isIdempotent {
			options = append(options, ringpost.WithHeader(idempotentHeader, "true"))
		}
	} else {
		options = append(options, ringpost.WithHeader(ceilingHeader, "true"))
	}
	if x.isRevoked() {
		return errRevoked
	}
	// Submit keeps trying while no node answers, and the key can be revoked meanwhile.
	ctx, release := x.untilRevoked(x.request.Context())
	defer release()
	// A client also needs the URL after a failure that leaves the outcome unknown.
	x.writer.Header().Set("Location", x.taskURL(kind, name, fingerprint))
	task, err := client.Submit(ctx, x.queue, job.data, options...)
	if err == nil && fingerprint != 0 && !task.Created {
		fingerprint, err = checkRepetition(ctx, task, fingerprint)
	}
	if err == errKeyReused {
		x.writer.Header().Del("Location")
	}
	if err != nil {
		if context.Cause(ctx) == errRevoked {
			return errRevoked
		}
		return x.failureOfCall(err)
	}
	location := x.taskURL(kind, name, fingerprint)
	x.writer.Header().Set("Location", location)
	x.writer.Header().Set("Preference-Applied", respondAsync)
	x.writeJSON(http.StatusAccepted, map[string]any{"id": name, "url": location})
	return nil
}

var errKeyReused = refuse(http.StatusUnprocessableEntity, codeKeyReused,
	"the Idempotency-Key belongs to a request with another method, path, body or headers; use the URL "+
		"that the first request has got, or give a new request a new key")

// checkRepetition returns the fingerprint of a known task, unless the task is that of another request. A task has no
// fingerprint if a front door or a cluster of 0.10 has created the task.
func checkRepetition(ctx context.Context, task *ringpost.Task, fingerprint uint64) (uint64, error) {
	status, err := task.Status(ctx)
	if err == nil && status.Fingerprint != 0 && status.Fingerprint != fingerprint {
		return 0, errKeyReused
	}
	return status.Fingerprint, err
}

// taskURL returns the path and the query of a task. The fingerprint may be 0.
func (x *exchange) taskURL(kind taskKind, name string, fingerprint uint64) string {
	path := tasksPath + string(kind) + "/" + url.PathEscape(x.queue) + "/" + url.PathEscape(name)
	if secret := x.secretOf(fingerprint); secret != "" {
		return path + "?" + secretParameter + "=" + secret
	}
	return path
}

// secretOf returns the secret that the URL of a task needs, which may be empty.
func (x *exchange) secretOf(fingerprint uint64) string {
	if x.key != anonymous || fingerprint == 0 {
		return ""
	}
	return fmt.Sprintf("%016x", fingerprint)
}

// statusOf returns the status of the task at the request's URL. Without its secret, a task counts as unknown.
func (x *exchange) statusOf(task *ringpost.Task) (ringpost.TaskStatus, error) {
	status, err := task.Status(x.request.Context())
	secret := x.secretOf(status.Fingerprint)
	if secret != "" && subtle.ConstantTimeCompare([]byte(secret), []byte(x.request.URL.Query().Get(secretParameter))) == 0 {
		return ringpost.TaskStatus{}, errUnknownTask
	}
	return status, err
}

// routeToTask handles /tasks/KIND/QUEUE/NAME.
func (x *exchange) routeToTask(rest string) error {
	kind, queue, name, isValid := parseTaskPath(rest)
	isServed := x.door.queues[queue] || kind == relayedTask && x.door.currentModels().hasQueue(queue)
	if !isValid || !isServed {
		return refuse(http.StatusNotFound, codeNotFound,
			"this front door has no such tasks; use the URL from Location, at a front door that serves the task's queue")
	}
	if err := x.selectQueue(queue); err != nil {
		return err
	}
	client, err := x.awaitNode()
	if err != nil {
		return err
	}
	task := x.selectTask(client, kind, name)
	switch x.request.Method {
	case http.MethodGet:
		return x.getTask(task, kind, name)
	case http.MethodDelete:
		status, err := x.deleteTask(task)
		if err != nil {
			return x.failureOfCall(err)
		}
		x.writeState(http.StatusOK, name, status)
		return nil
	default:
		return x.refuseMethod("GET, DELETE")
	}
}

// deleteTask cancels an unfinished task or forgets a finished one, and returns the task's last status.
func (x *exchange) deleteTask(task *ringpost.Task) (ringpost.TaskStatus, error) {
	ctx := x.request.Context()
	status, err := x.statusOf(task)
	if err != nil {
		return status, err
	}
	if !status.State.IsFinal() {
		status, err = task.Cancel(ctx)
		if err != nil || status.State == ringpost.TaskCancelled {
			return status, err
		}
	}
	isFree, err := task.Forget(ctx)
	if err == nil && !isFree {
		// Somebody has just retried the task.
		return task.Cancel(ctx)
	}
	return status, err
}

func parseTaskPath(rest string) (kind taskKind, queue, name string, isValid bool) {
	path, _, _ := strings.Cut(rest, "?")
	segments := strings.Split(path, "/")
	if len(segments) != 3 {
		return "", "", "", false
	}
	kind = taskKind(segments[0])
	// net/http has refused a path with a wrong escape.
	queue, _ = url.PathUnescape(segments[1])
	name, _ = url.PathUnescape(segments[2])
	return kind, queue, name, kind == relayedTask || kind == plainTask
}

// getTask answers with the stored response or the error of a finished task, and otherwise with the task's state.
func (x *exchange) getTask(task *ringpost.Task, kind taskKind, name string) error {
	status, err := x.statusOf(task)
	if wait := takeWait(x.request.Header); err == nil && !status.State.IsFinal() && wait > 0 {
		result, waitErr := x.awaitResult(task, wait)
		if waitErr == nil {
			return x.writeResult(kind, result)
		}
		if x.isRevoked() {
			return errRevoked
		}
		status, err = x.statusOf(task)
	}
	switch {
	case err != nil:
		return x.failureOfCall(err)
	case status.State == ringpost.TaskSucceeded:
		result, err := x.fetchResult(task)
		if err != nil {
			return err
		}
		return x.writeResult(kind, result)
	case status.State.IsFinal():
		x.taskState = status.State
		return failureOfTask(status)
	default:
		x.writeState(http.StatusAccepted, name, status)
		return nil
	}
}

// takeWait returns the time of `Prefer: wait`. A malformed preference is ignored, as RFC 7240 requires.
func takeWait(header http.Header) time.Duration {
	value, _ := takePreference(header, waitPreference)
	seconds, _ := strconv.ParseUint(value, 10, 32)
	return min(time.Duration(seconds)*time.Second, taskWaitMax)
}

var errFinishedMeanwhile = errors.New("the task has finished while another request waited for it")

// awaitResult waits for the result of an unfinished task. After any error, the task's status tells how to go on.
//
// A node keeps a wait until its end, and then sends the whole result. So only one request at a time waits at the node for
// each task, and that request stays charged to its key even if the client leaves.
func (x *exchange) awaitResult(task *ringpost.Task, wait time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(x.door.monitor.running, wait)
	defer cancel()
	ctx, release := x.untilRevoked(ctx)
	defer release()

	whileClientStays, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(x.request.Context(), stop)()
	leave, err := x.door.taskWaits.enter(whileClientStays, taskAddress{task.Queue, task.ID}, 1)
	if err != nil {
		return nil, err
	}
	defer leave()
	status, err := task.Status(whileClientStays)
	if err != nil {
		return nil, err
	}
	if status.State.IsFinal() {
		return nil, errFinishedMeanwhile
	}
	return task.Result(ctx)
}

var errManyFetches = refuse(http.StatusTooManyRequests, ringpost.CodeOverloaded,
	"the request has waited %v for the other results that this client fetches; fetch fewer results at a time", fetchTimeout)

// fetchResult gets the result of a task that has succeeded. Like a wait, a fetch that has begun outlasts a client that leaves.
func (x *exchange) fetchResult(task *ringpost.Task) ([]byte, error) {
	waiting, stop := context.WithTimeoutCause(x.request.Context(), fetchTimeout, errManyFetches)
	defer stop()
	waiting, release := x.untilRevoked(waiting)
	defer release()
	leave, err := x.door.resultFetches.enter(waiting, owner{x.key.Name, x.queue}, resultFetchesMax)
	if err != nil {
		return nil, x.failureOfCall(err)
	}
	defer leave()

	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	result, err := task.Result(ctx)
	if err != nil {
		return nil, x.failureOfCall(err)
	}
	return result, nil
}

// writeResult gives the response that the request would have had as a job.
func (x *exchange) writeResult(kind taskKind, result []byte) error {
	// The cost of a request covers a small result.
	if len(result) > largeBodyBytes {
		if err := x.charge(int64(len(result))); err != nil {
			return err
		}
	}
	x.taskState = ringpost.TaskSucceeded
	if kind == plainTask {
		x.writer.Header().Set("Content-Length", strconv.Itoa(len(result)))
		x.writePlainHead()
		return x.write(result)
	}
	head, trailers, body, err := splitStoredResponse(result)
	if err != nil {
		return errMalformedResponse(x.queue)
	}
	response := relayedResponse{exchange: x}
	if err := response.add(head); err != nil {
		return err
	}
	if err := response.addBody(body); err != nil {
		return err
	}
	if err := response.addTrailers(trailers); err != nil {
		return err
	}
	return response.checkComplete()
}

func (x *exchange) writeState(httpStatus int, name string, status ringpost.TaskStatus) {
	x.taskState = status.State
	state := map[string]any{"id": name, "state": status.State, "attempt": status.Attempt}
	if status.Progress != "" {
		state["progress"] = status.Progress
	}
	if status.Error != nil {
		f := x.logWithheld(failureOf(status.Error))
		state["error"] = map[string]string{"code": f.code, "message": f.message}
	}
	x.writeJSON(httpStatus, state)
}

// addTaskFields completes the header of any response about a task, including a stored response.
func (x *exchange) addTaskFields(header http.Header) {
	// Several keys can have the same URL, so a cache must not keep the response, whatever the server has allowed.
	header.Add("Cache-Control", "no-store")
	if x.taskState != "" {
		header.Set(taskStateField, string(x.taskState))
	}
	if header.Get("Access-Control-Expose-Headers") != "" {
		header.Add("Access-Control-Expose-Headers", taskStateField)
	}
}

var errUnknownTask = refuse(http.StatusNotFound, codeNotFound,
	"the task is unknown, has expired, or belongs to another API key; check the URL, or submit the request again")

// failureOfCall describes the error of a call about a task.
func (x *exchange) failureOfCall(err error) error {
	if x.request.Context().Err() != nil {
		return errClientGone
	}
	if failure, ok := errors.AsType[*ringpost.JobError](err); ok && failure.Code == ringpost.CodeNotFound {
		return errUnknownTask
	}
	return err
}

// failureOfTask describes a task that has failed or was cancelled.
func failureOfTask(status ringpost.TaskStatus) error {
	if status.State == ringpost.TaskCancelled || status.Error == nil {
		return refuse(http.StatusGone, ringpost.CodeCancelled, "the task was cancelled")
	}
	f := failureOf(status.Error)
	// These statuses promise that the request has not run, and invite the client to ask again.
	if f.status == http.StatusTooManyRequests || f.status == http.StatusServiceUnavailable {
		f.status = http.StatusBadGateway
	}
	return f
}
