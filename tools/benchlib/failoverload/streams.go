// SPDX-License-Identifier: Apache-2.0

// This file has the load "streams": a worker with spare slots and a requester at each server, and streams that arrive at a
// steady rate.
package main

import (
	"flag"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	streams    = 200
	chunkPause = 100 * time.Millisecond
	jobTimeout = time.Minute
)

// The first half of the jobs arrives before the fault.
var jobs [2 * streams]job

// A job is one stream. The worker writes the atomic fields, and the requester the others.
type job struct {
	runs      atomic.Int32
	startedAt atomic.Pointer[time.Time]

	name                              []byte
	isIdempotent, hasFailed           bool
	chunks                            int
	submittedAt, lastChunkAt, endedAt time.Time
	longestPause                      time.Duration
}

// A client is one connection of a library.
type client interface {
	serve()
	run(*job) error
}

func chunkCount() int { return int(*duration / chunkPause) }

// respond sends the chunks of the job with a name. Each chunk is its own number.
func respond(name []byte, send func([]byte) error) error {
	number, err := strconv.Atoi(string(name))
	check("read a job", err)
	now := time.Now()
	jobs[number].runs.Add(1)
	jobs[number].startedAt.CompareAndSwap(nil, &now)
	for i := range chunkCount() {
		time.Sleep(chunkPause)
		if err := send([]byte(strconv.Itoa(i))); err != nil {
			return err
		}
	}
	return nil
}

// receive notes a chunk, and returns an error for a gap or a repetition.
func (j *job) receive(chunk []byte) error {
	if j.chunks > 0 {
		j.longestPause = max(j.longestPause, time.Since(j.lastChunkAt))
	}
	if string(chunk) != strconv.Itoa(j.chunks) {
		return fmt.Errorf("job %s has got chunk %s in place of %d", j.name, chunk, j.chunks)
	}
	j.chunks++
	j.lastChunkAt = time.Now()
	return nil
}

func figures(faultAt time.Time) map[string]float64 {
	found := map[string]float64{"running": 0, "idempotent": 0, "failed": 0, "twice": 0, "wait": 0}
	for i := range jobs {
		j := &jobs[i]
		found["pause"] = max(found["pause"], j.longestPause.Seconds())
		if j.runs.Load() > 1 && !j.isIdempotent {
			found["twice"]++
		}
		if !j.hasFailed {
			continue
		}
		found["failed"]++
		found["wait"] = max(found["wait"], min(j.endedAt.Sub(faultAt), j.endedAt.Sub(j.submittedAt)).Seconds())
		if startedAt := j.startedAt.Load(); startedAt != nil && faultAt.Sub(*startedAt) >= time.Second {
			found["running"]++
		}
		if j.isIdempotent {
			found["idempotent"]++
		}
	}
	return found
}

func runStreams() map[string]float64 {
	connect := map[string]func(string) client{"ringpost": connectSDK, "nats": connectNATS}[*library]
	var requesters []client
	for _, server := range flag.Args() {
		connect(server).serve()
		requesters = append(requesters, connect(server))
		time.Sleep(time.Second) // The first worker's node becomes the dispatcher.
	}

	var running sync.WaitGroup
	start := time.Now()
	for i := range jobs {
		time.Sleep(time.Until(start.Add(time.Duration(i) * *duration / streams)))
		j := &jobs[i]
		j.name, j.isIdempotent, j.submittedAt = []byte(strconv.Itoa(i)), i%2 == 0, time.Now()
		running.Go(func() {
			err := requesters[i%len(requesters)].run(j)
			j.hasFailed, j.endedAt = err != nil || j.chunks != chunkCount(), time.Now()
		})
		if i == streams {
			requestFault()
		}
	}
	running.Wait()
	return figures(jobs[streams].submittedAt)
}
