// SPDX-License-Identifier: Apache-2.0

// This file has the load "pool": callers at each node that keep all slots busy, and a backlog waiting.
package main

import (
	"context"
	"flag"
	"log"
	"maps"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"ringpost"
)

const (
	slotsPerWorker = 4
	// The jobs take from 1 to runSteps times runStep.
	runStep, runSteps = 100 * time.Millisecond, 10
	meanRunTime       = runStep * (runSteps + 1) / 2
	backlog           = 5 * time.Second
	poolTimeout       = 30 * time.Second
	// Every largeInterval-th response has largePieces chunks of pieceBytes, which is more than a job's credit.
	largeInterval, largePieces, pieceBytes = 3, 16, 64 << 10
)

var (
	periodsAfter = flag.Int("periods-after", 2, "for the load pool, the time after the fault, as a multiple of the duration")
	doomedHost   = flag.String("doomed-host", "", "for the load pool, the local address of the last worker, which the fault removes")
)

// A tally counts the runs and the outcomes of jobs. Jobs with even numbers are idempotent.
type tally struct {
	mu      sync.Mutex
	runs    map[int]int
	figures map[string]float64
}

func newTally() *tally {
	return &tally{runs: map[int]int{},
		figures: map[string]float64{"jobs": 0, "failed": 0, "idempotent": 0, "repeated": 0, "twice": 0, "slowest": 0}}
}

func isIdempotent(number int) bool { return number%2 == 0 }

func optionsOf(number int) []ringpost.JobOption {
	if isIdempotent(number) {
		return []ringpost.JobOption{ringpost.WithIdempotent()}
	}
	return nil
}

// start counts a run, and returns the job's number.
func (t *tally) start(job *ringpost.Job) int {
	number, err := strconv.Atoi(string(job.Data))
	check("read a job", err)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.runs[number]++
	switch {
	case t.runs[number] == 1:
	case isIdempotent(number):
		t.figures["repeated"]++
	default:
		t.figures["twice"]++
	}
	return number
}

func (t *tally) end(number int, latency time.Duration, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.figures["jobs"]++
	if err == nil {
		t.figures["slowest"] = max(t.figures["slowest"], latency.Seconds())
		return
	}
	t.figures["failed"]++
	if isIdempotent(number) {
		t.figures["idempotent"]++
		log.Printf("the idempotent job %d has failed after %v: %v", number, latency, err)
	}
}

func (t *tally) servePool(_ context.Context, job *ringpost.Job) ([]byte, error) {
	number := t.start(job)
	// Like most model servers, the handler does not stop for a cancellation.
	time.Sleep(runTime(number))
	if number%largeInterval != 0 {
		return job.Data, nil
	}
	piece := make([]byte, pieceBytes)
	for range largePieces {
		if err := job.Send(piece); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

func (t *tally) startWorker(server string, isDoomed bool) {
	var options []ringpost.ConnectOption
	if isDoomed {
		options = append(options, nats.Dialer(&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(*doomedHost)}}))
	}
	worker := mustConnect(server, options...)
	go func() {
		err := worker.Work(context.Background(), queue, t.servePool, ringpost.WithSlots(slotsPerWorker))
		if !isDoomed {
			check("work", err)
		}
	}()
}

func runTime(number int) time.Duration { return time.Duration(1+number/2%runSteps) * runStep }

func runPool() map[string]float64 {
	t := newTally()
	var requesters []*ringpost.Client
	for i, server := range flag.Args() {
		t.startWorker(server, *doomedHost != "" && i == flag.NArg()-1)
		requesters = append(requesters, mustConnect(server))
		time.Sleep(time.Second) // The first worker's node becomes the dispatcher.
	}

	slots := slotsPerWorker * len(requesters)
	end := time.Now().Add(time.Duration(1+*periodsAfter) * *duration)
	// lastWork is the run time of the jobs that have succeeded in the last period.
	var lastNumber, lastWork atomic.Int64
	var callers sync.WaitGroup
	for caller := range slots + slots*int(backlog/time.Millisecond)/int(meanRunTime/time.Millisecond) {
		callers.Go(func() {
			for began := time.Now(); began.Before(end); began = time.Now() {
				number := int(lastNumber.Add(1))
				ctx, cancel := context.WithTimeout(context.Background(), poolTimeout)
				_, err := requesters[caller%len(requesters)].Call(ctx, queue, []byte(strconv.Itoa(number)), optionsOf(number)...)
				cancel()
				t.end(number, time.Since(began), err)
				if left := time.Until(end); err == nil && left > 0 && left <= *duration {
					lastWork.Add(int64(runTime(number)))
				}
			}
		})
	}
	time.Sleep(*duration)
	requestFault()
	callers.Wait()
	if *doomedHost != "" {
		slots -= slotsPerWorker
	}
	figures := t.snapshot()
	figures["rate"] = 100 * float64(lastWork.Load()) / float64(slots) / float64(*duration)
	return figures
}

// snapshot returns the figures so far, while abandoned handlers may still run.
func (t *tally) snapshot() map[string]float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.figures)
}
