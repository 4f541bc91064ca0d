// SPDX-License-Identifier: Apache-2.0

// This file submits a request as a job, and passes the job's chunks to the client.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"time"

	"ringpost"
	"ringpost/internal/tick"
)

const (
	// A request waits this long for a connection to a node, which covers the restart of a node.
	nodePatience     = 5 * time.Second
	nodePollInterval = 20 * time.Millisecond
	// A submitted request ends after this long without a node, which is as long as the SDK tries to rejoin a job.
	outageMax          = ringpost.RecoveryTime
	outagePollInterval = 250 * time.Millisecond
	// waitMargin lets the news of a request that was started or shed at the end of its wait reach the front door.
	// It exceeds startedAfter.
	waitMargin = 5 * time.Second
	// resubmitPause bounds the rate of a request that every worker rejects.
	resubmitPause = 200 * time.Millisecond
	// fieldBytesMax bounds the chunk of a head or of trailers. A server's fields can grow when `work` encodes them.
	fieldBytesMax = 2 * responseHeaderBytesMax
)

// plainFields are the fields that become headers of a plain job. The names are in lower case there, as W3C trace context
// has them, because the headers of a job are case-sensitive.
var plainFields = []string{"content-type", "content-encoding", "traceparent", "tracestate", "baggage", "x-request-id",
	"b3", "x-b3-traceid", "x-b3-spanid", "x-b3-parentspanid", "x-b3-sampled", "x-b3-flags"}

var errNoNews = errors.New("neither the queue nor a relay has answered")

var errOutage = refuse(http.StatusBadGateway, ringpost.CodeOutcomeUnknown,
	"the front door has reached no Ringpost node for %v, and the request may have run; check that ringpostd runs", outageMax)

// watchOutages ends the submitted requests whenever no node has been reachable for outageMax. It never returns.
func (d *frontDoor) watchOutages() {
	var outage time.Duration
	for range tick.Every(outagePollInterval) {
		outage += outagePollInterval
		if d.monitor.isConnected() {
			outage = 0
		}
		if outage >= outageMax {
			for _, cancel := range d.submitted.Range {
				cancel.(context.CancelCauseFunc)(errOutage)
			}
		}
	}
}

// awaitNode returns the client once it is connected.
func (x *exchange) awaitNode() (*ringpost.Client, error) {
	for !x.door.monitor.isConnected() {
		if time.Since(x.startedAt) > nodePatience {
			return nil, refuse(http.StatusServiceUnavailable, ringpost.CodeUnavailable,
				"the front door reaches no Ringpost node; try again later, and check that ringpostd runs at the address of --servers")
		}
		if !sleep(x.request.Context(), nodePollInterval) {
			return nil, errClientGone
		}
	}
	return x.door.monitor.client.Load(), nil
}

// readData completes a job with the request's body. headerBytes is the size of the job's headers, besides its attributes.
func (x *exchange) readData(job *submission, prefix []byte, headerBytes int) error {
	client, err := x.awaitNode()
	if err != nil {
		return err
	}
	limit := client.MaxBytes() - attributeBytesMax - headerBytes - len(prefix)
	job.data, err = x.readBody(job, prefix, limit)
	if err != nil {
		return err
	}
	job.body = job.data[len(prefix):]
	return nil
}

// stream runs a job, and passes each chunk to `deliver`. The job is cancelled when ctx ends or `deliver` fails.
func (x *exchange) stream(ctx context.Context, job *submission, deliver func(chunk []byte) error, options ...ringpost.JobOption) error {
	for _, option := range job.options {
		options = append(options, option)
	}
	if x.isIdempotent {
		// A relay's first chunk only announces the start, and does not reach the client.
		options = append(options, ringpost.WithIdempotentWhile(func() bool { return x.status == 0 }))
	}
	if job.timeout > 0 {
		if job.deadline.IsZero() {
			job.deadline = time.Now().Add(job.timeout)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, job.deadline)
		defer cancel()
	}
	ctx, release := x.untilRevoked(ctx)
	defer release()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	x.door.submitted.Store(x, cancel)
	defer x.door.submitted.Delete(x)
	active := requestsActive.WithLabelValues(x.queue)
	active.Inc()
	defer active.Dec()
	x.wait.noteSubmission()

	for chunk, err := range x.door.monitor.client.Load().Stream(ctx, x.queue, job.data, options...) {
		if err != nil && x.request.Context().Err() != nil {
			return errClientGone
		}
		if cause := context.Cause(ctx); cause == errRevoked || cause == errOutage {
			return cause
		}
		// The SDK's reason for its own deadline names neither the queue nor a remedy.
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil {
			return refuse(http.StatusGatewayTimeout, ringpost.CodeDeadlineExceeded,
				"queue %q has not completed the request within %v; check its workers, or raise Ringpost-Timeout-Ms or --timeout",
				x.queue, job.timeout)
		}
		if err != nil {
			return err
		}
		if err := deliver(chunk); err != nil {
			return err
		}
	}
	return nil
}

// readPlain makes a job for an SDK worker.
func (x *exchange) readPlain() (*submission, error) {
	_, hasTimeout := x.request.Header[attributePrefix+"Timeout-Ms"]
	job, err := x.takeAttributes(x.door.timeout)
	if err != nil {
		return nil, err
	}
	if job.isTask && hasTimeout {
		return nil, refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument,
			"a task under /jobs/ has no deadline; remove Ringpost-Timeout-Ms, and set the queue's ack_timeout_ms instead")
	}
	header := http.Header{}
	for _, name := range plainFields {
		if values := x.request.Header.Values(name); len(values) > 0 {
			header[name] = values
		}
	}
	job.options = append(job.options, ringpost.WithHeaders(header))
	if err := x.readData(job, nil, len(appendFields(nil, header))); err != nil {
		return nil, err
	}
	// A relay would take this data for a request that a front door has checked, and would trust its fields and its group.
	if hasFormatName(job.data) {
		return nil, refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument,
			"the data of a plain job must not begin with %q; reach an HTTP server at /q/QUEUE/PATH", formatName)
	}
	return job, nil
}

// runPlain answers with the job's chunks, joined, or with the URL of a task.
func (x *exchange) runPlain(job *submission) error {
	if job.isTask {
		return x.submitTask(plainTask, job)
	}
	submittedAt := time.Now()
	begin := func() {
		// Only a worker learns how long a job has waited, and an SDK worker does not report that time.
		x.wait.endedAt = time.Now()
		x.writer.Header().Set("Server-Timing", fmt.Sprintf("first-chunk;dur=%d", time.Since(submittedAt).Milliseconds()))
		x.writePlainHead()
	}
	err := x.stream(x.request.Context(), job, func(chunk []byte) error {
		if x.status == 0 {
			begin()
		}
		if len(chunk) > 0 {
			x.noteFirstByte()
		}
		if err := x.write(chunk); err != nil {
			return err
		}
		return x.flush()
	})
	if err == nil && x.status == 0 {
		begin()
	}
	return err
}

func (x *exchange) writePlainHead() {
	x.writer.Header().Set("Content-Type", "application/octet-stream")
	x.writer.Header().Set("X-Content-Type-Options", "nosniff")
	x.writeHead(http.StatusOK)
}

// readRelayed makes a job for an HTTP server. pathPrefix is the part of the client's path that the target lacks.
func (x *exchange) readRelayed(target, pathPrefix string) (*submission, error) {
	job, err := x.takeAttributes(cmp.Or(x.door.timeout, relayTimeout))
	if err != nil {
		return nil, err
	}
	// net/http still reads the fields of the request.
	header := maps.Clone(x.request.Header)
	removeHopByHop(header)
	setForwarded(header, x.request, pathPrefix)
	head := requestHead{group: job.group, method: x.request.Method, target: target, header: header}
	job.options = append(job.options, ringpost.WithHeader(requestIDHeader, x.requestID()))
	return job, x.readData(job, head.encode(), 0)
}

// relay answers with the response of an HTTP server, or with the URL of a task.
func (x *exchange) relay(job *submission) error {
	if job.isTask {
		return x.submitTask(relayedTask, job)
	}
	if x.door.waitMax > 0 {
		return x.relayWithinWait(job)
	}
	response := relayedResponse{exchange: x}
	for {
		err := x.stream(x.request.Context(), job, response.add)
		if err == nil {
			return response.checkComplete()
		}
		if x.status != 0 || failureOf(err).code != ringpost.CodeRejected {
			return err
		}
		// No server has accepted a connection, so the request has not run, and can wait for a server to return.
		time.Sleep(resubmitPause)
	}
}

// relayWithinWait applies --wait.
//
// Only the queue knows that a request has not run, so the queue ends a long wait. The timer here ends the silence that
// follows if the relay has frozen or the queue is lost.
func (x *exchange) relayWithinWait(job *submission) error {
	ctx, cancel := context.WithCancelCause(x.request.Context())
	defer cancel(nil)
	waitTimer := time.AfterFunc(x.door.waitMax+waitMargin, func() { cancel(errNoNews) })
	defer waitTimer.Stop()

	submittedAt, hasStarted := time.Now(), false
	response := relayedResponse{exchange: x}
	err := x.stream(ctx, job, func(chunk []byte) error {
		if !hasStarted {
			hasStarted = true
			waitTimer.Stop()
		}
		return response.add(chunk)
	}, ringpost.WithWaitMax(x.door.waitMax))
	if err == nil {
		return response.checkComplete()
	}
	if !hasStarted && context.Cause(ctx) == errNoNews {
		return refuse(http.StatusBadGateway, ringpost.CodeOutcomeUnknown,
			"the relay or a node does not answer, and the request may have run")
	}
	if failureOf(err).code == ringpost.CodeOverloaded && time.Since(submittedAt) >= x.door.waitMax {
		return refuse(http.StatusServiceUnavailable, ringpost.CodeNoWorker,
			"queue %q has had no free slot for %v; try again later, and check that 'ringpost-http work' has healthy servers",
			x.queue, x.door.waitMax)
	}
	return err
}

// A relayedResponse turns the chunks of wire.go into the client's response.
type relayedResponse struct {
	*exchange
	length      int64 // of the body, or -1 if unknown
	hasTrailers bool
}

func (r *relayedResponse) add(chunk []byte) error {
	if len(chunk) == 0 {
		return errMalformedResponse(r.queue)
	}
	kind, content := chunk[0], chunk[1:]
	hasHead := r.relayed != nil
	switch {
	case r.hasTrailers, kind != chunkBody && len(content) > fieldBytesMax:
		return errMalformedResponse(r.queue)
	case kind == chunkStarted:
		return r.addStart(content)
	case kind == chunkHead && !hasHead:
		return r.addHead(content)
	case kind == chunkBody && hasHead:
		return r.addBody(content)
	case kind == chunkTrailers && hasHead:
		return r.addTrailers(content)
	default:
		return errMalformedResponse(r.queue)
	}
}

func (r *relayedResponse) addStart(content []byte) error {
	waited, worker, err := decodeStart(content)
	if err != nil {
		return errMalformedResponse(r.queue)
	}
	r.noteStart(waited, worker)
	return nil
}

func (r *relayedResponse) addHead(content []byte) error {
	head, err := decodeResponseHead(content)
	if err != nil {
		return errMalformedResponse(r.queue)
	}
	r.relayed = head
	r.noteStart(head.waited, head.worker)
	removeHopByHop(head.header)
	header := r.writer.Header()
	header["Content-Type"] = nil // net/http would guess a missing type.
	maps.Copy(header, head.header)
	if r.wait.isExact {
		header.Add("Server-Timing", "queue;dur="+strconv.FormatInt(r.waited().Milliseconds(), 10))
	}

	// A proxy in front of this one must find the same length as net/http.
	length, err := strconv.ParseUint(header.Get("Content-Length"), 10, 63)
	header.Del("Content-Length")
	r.length = -1
	if err == nil {
		r.length = int64(length)
		header.Set("Content-Length", strconv.FormatUint(length, 10))
	}
	hasNoBody := r.request.Method == http.MethodHead || head.status == http.StatusNoContent || head.status == http.StatusNotModified
	if hasNoBody {
		r.length = 0
	}
	r.writeHead(head.status)
	// A body of known length is usually ready, and then shares one write with the head. A stream may begin much later.
	if r.length < 0 {
		return r.flush()
	}
	return nil
}

func (r *relayedResponse) addBody(content []byte) error {
	if len(content) > 0 {
		r.noteFirstByte()
	}
	if err := r.write(content); err != nil {
		return err
	}
	// The end of the job follows the last piece at once, and net/http flushes then.
	if len(content) == 0 || r.bodyBytes == r.length {
		return nil
	}
	return r.flush()
}

func (r *relayedResponse) addTrailers(content []byte) error {
	trailers, _, err := decodeFields(content)
	if err != nil {
		return errMalformedResponse(r.queue)
	}
	r.hasTrailers = true
	for name, values := range trailers {
		r.writer.Header()[http.TrailerPrefix+name] = values
	}
	return nil
}

// checkComplete checks the response of a job that has succeeded.
func (r *relayedResponse) checkComplete() error {
	if r.relayed == nil || r.bodyBytes < r.length {
		return errMalformedResponse(r.queue)
	}
	return nil
}

func errMalformedResponse(queue string) error {
	return refuse(http.StatusBadGateway, ringpost.CodeWorkerError,
		"a worker of queue %q has not given an HTTP response; use POST /jobs/QUEUE for SDK workers", queue)
}
