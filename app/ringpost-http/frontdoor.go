// SPDX-License-Identifier: Apache-2.0

// This file admits a request, and routes it by its path.
//
// http.ServeMux is not used, because it redirects a path with "//" or "..", which must reach the server unchanged.

package main

import (
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"ringpost"
)

// A frontDoor is the handler of `serve`. Only the watched settings change after the first request.
type frontDoor struct {
	queues           map[string]bool
	idempotent       []string            // the queues among those whose requests may run again
	models           modelList           // of --model
	modelsFile       *watched[modelList] // has the models of --model too; nil without --models
	paths            pathList            // that are routed by model
	keys             *watched[keyring]   // nil if anybody may send requests
	origins          *origins
	timeout, waitMax time.Duration // Both are 0 by default.
	memory, backlogs *memory       // for requests, and for the responses that clients have not read
	submitted        sync.Map      // the context.CancelCauseFunc of each exchange that has a job
	resends          pacer
	resultFetches    gates[owner]
	taskWaits        gates[taskAddress]
	monitor          *monitor
	accessLog        slog.Handler // nil if the log is off
}

func (d *frontDoor) currentModels() modelList {
	if d.modelsFile == nil {
		return d.models
	}
	return *d.modelsFile.Load()
}

// servesOtherQueue reports whether the front door has a queue besides the given one.
func (d *frontDoor) servesOtherQueue(queue string) bool {
	for other := range d.queues {
		if other != queue {
			return true
		}
	}
	return slices.ContainsFunc(d.currentModels(), func(m model) bool { return m.Queue != queue })
}

func (d *frontDoor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Trailer = nil // One field can announce thousands of trailers, which would stay in memory.
	switch r.URL.Path {
	case "/healthz":
		d.monitor.serveLiveness(w, r)
	case "/readyz":
		d.monitor.serveReadiness(w, r)
	default:
		x := &exchange{door: d, writer: w, controller: http.NewResponseController(w), request: r, startedAt: time.Now(),
			hasTLS: connectionOf(r).all.tls != nil}
		x.end(x.serve())
	}
}

func (x *exchange) serve() error {
	if len(x.request.Header) > fieldsMax {
		return errTooManyFields
	}
	var err error
	x.origin, err = x.door.origins.check(x.request)
	if err != nil {
		return err
	}
	if x.origin != "" && isPreflight(x.request) {
		x.answerPreflight()
		return nil
	}
	// The authentication removes every field that contains the API key, and a client may build a name from its key.
	x.taskNames = x.request.Header[idempotencyKeyField]
	x.key, err = x.door.authenticate(x.request)
	if err != nil {
		return err
	}
	// The routes remove the Ringpost- fields, and a proxy may name its user in Ringpost-Group.
	if x.key == anonymous && len(x.taskNames) > 0 {
		x.identity = identityOf(x.request.Header)
	}

	conn := connectionOf(x.request)
	defer func() { x.door.memory.give(x.key.Name, x.charged) }()
	defer x.endTurn()
	defer x.leaveQueue()
	if err := x.charge(max(x.door.memory.requestCost, int64(headCopies*conn.headBytes))); err != nil {
		return err
	}
	endBacklog := x.chargeBacklog(conn.socket)
	defer endBacklog()
	conn.protect()
	defer conn.unprotect()
	return x.route(targetOf(x.request))
}

func (d *frontDoor) authenticate(r *http.Request) (*apiKey, error) {
	if d.keys == nil {
		return anonymous, d.origins.checkHost(r)
	}
	key, err := d.keys.Load().authenticate(r.Header)
	if err == nil && d.origins.hasHostList {
		err = d.origins.checkHost(r)
	}
	return key, err
}

// targetOf returns the path and the query with the client's own escapes. The host of an absolute URL is ignored.
func targetOf(r *http.Request) string {
	if strings.HasPrefix(r.RequestURI, "/") {
		return r.RequestURI
	}
	return r.URL.RequestURI()
}

func (x *exchange) route(target string) error {
	if rest, ok := strings.CutPrefix(target, "/q/"); ok {
		return x.routeToServer(rest)
	}
	if rest, ok := strings.CutPrefix(target, "/jobs/"); ok {
		return x.routeToWorker(rest)
	}
	if rest, ok := strings.CutPrefix(target, tasksPath); ok {
		return x.routeToTask(rest)
	}
	if path := x.request.URL.Path; path == modelsPath || strings.HasPrefix(path, modelsPath+"/") {
		return x.serveModels(strings.TrimPrefix(path[len(modelsPath):], "/"))
	}
	path, _, _ := strings.Cut(target, "?")
	hasModels := len(x.door.models) > 0 || x.door.modelsFile != nil
	if hasModels && x.door.paths.allows(path) {
		return x.routeByModel(target)
	}
	if target == "/metrics" {
		return refuse(http.StatusNotFound, codeNotFound, "the metrics have their own address; set one with --metrics")
	}
	return refuse(http.StatusNotFound, codeNotFound,
		"the path %.100q is unknown; use /q/QUEUE/PATH or /jobs/QUEUE, or open the path with --model and --path", path)
}

// routeToServer handles /q/QUEUE/PATH.
func (x *exchange) routeToServer(rest string) error {
	segment, target := cutSegment(rest)
	if err := x.selectNamedQueue(segment); err != nil {
		return err
	}
	if !strings.HasPrefix(target, "/") {
		target = "/" + target
	}
	job, err := x.readRelayed(target, "/q/"+segment)
	if err != nil {
		return err
	}
	return x.offer(job, x.relay)
}

// routeToWorker handles /jobs/QUEUE.
func (x *exchange) routeToWorker(rest string) error {
	segment, more := cutSegment(rest)
	if err := x.selectNamedQueue(segment); err != nil {
		return err
	}
	if more != "" {
		return refuse(http.StatusBadRequest, ringpost.CodeInvalidArgument,
			"a plain job has no path or query; post its data to /jobs/QUEUE, or reach an HTTP server at /q/QUEUE/PATH")
	}
	if x.request.Method != http.MethodPost {
		return x.refuseMethod(http.MethodPost)
	}
	job, err := x.readPlain()
	if err != nil {
		return err
	}
	return x.offer(job, x.runPlain)
}

// cutSegment splits a target before its first slash or question mark.
func cutSegment(target string) (segment, rest string) {
	end := strings.IndexAny(target, "/?")
	if end < 0 {
		return target, ""
	}
	return target[:end], target[end:]
}

func (x *exchange) selectNamedQueue(segment string) error {
	queue, err := url.PathUnescape(segment)
	if err != nil || !x.door.queues[queue] {
		return refuse(http.StatusNotFound, codeNotFound,
			"this front door does not serve the queue %.100q; use one of %q, or add the queue with --queue", segment, x.someQueues())
	}
	x.isIdempotent = slices.Contains(x.door.idempotent, queue)
	return x.selectQueue(queue)
}

// someQueues returns the first few queues that the request's key may use.
func (x *exchange) someQueues() []string {
	const countMax = 10
	queues := slices.Sorted(maps.Keys(x.door.queues))
	queues = slices.DeleteFunc(queues, func(queue string) bool { return !x.key.mayUse(queue) })
	return queues[:min(len(queues), countMax)]
}

func (x *exchange) selectQueue(queue string) error {
	x.queue = queue
	if !x.key.mayUse(queue) {
		return refuse(http.StatusForbidden, ringpost.CodePermissionDenied,
			"the API key %q may not use the queue %q; ask for a key that lists the queue", x.key.Name, queue)
	}
	return x.joinQueue(queue)
}

func (x *exchange) refuseMethod(allowed string) error {
	x.writer.Header().Set("Allow", allowed)
	return refuse(http.StatusMethodNotAllowed, ringpost.CodeInvalidArgument, "this path needs the method %s", allowed)
}
