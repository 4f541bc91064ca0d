// SPDX-License-Identifier: Apache-2.0

// Failoverload is the load of `tools/bench failover`: a worker and a requester at each server, and streams that arrive
// at a steady rate. It prints an empty line when the fault is due, and its figures as JSON when all streams have ended.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	queue      = "bench"
	streams    = 200
	chunkPause = 100 * time.Millisecond
	jobTimeout = time.Minute
)

var (
	library  = flag.String("library", "ringpost", "ringpost or nats")
	duration = flag.Duration("duration", 10*time.Second, "the duration of a stream")
	// The first half of the jobs arrives before the fault.
	jobs [2 * streams]job
)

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

func check(what string, err error) {
	if err != nil {
		log.Fatalf("cannot %s: %v", what, err)
	}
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

func main() {
	flag.Parse()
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
			fmt.Println()
		}
	}
	running.Wait()
	check("print the figures", json.NewEncoder(os.Stdout).Encode(figures(jobs[streams].submittedAt)))
}
