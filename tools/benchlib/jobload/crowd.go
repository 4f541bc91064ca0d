// SPDX-License-Identifier: Apache-2.0

// This file has the load of -crowd: many SDK clients in one process, which run a given number of jobs on request.
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"ringpost"
)

const (
	crowdSlots = 8
	tokenBytes = 16
	// A server under callgrind is slow.
	crowdPatience = 2 * time.Minute
)

// A crowd has the requesters, and a lane for each job in flight. A job starts with its lane and its number of tokens.
type crowd struct {
	requesters []*ringpost.Client
	turn       atomic.Uint64
	// received tells the worker of a lane that the requester has the last token. Only then does the worker send the
	// next token, so no message carries two.
	received []chan struct{}
}

func connectPatiently() *ringpost.Client {
	c, err := ringpost.Connect(*server, nats.Timeout(crowdPatience))
	check("connect", err)
	return c
}

func (c *crowd) handle(ctx context.Context, job *ringpost.Job) ([]byte, error) {
	lane, tokens := binary.BigEndian.Uint64(job.Data), binary.BigEndian.Uint64(job.Data[8:])
	for range tokens {
		check("send a token", job.Send(job.Data[:tokenBytes]))
		select {
		case <-c.received[lane]:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return job.Data, nil
}

// call runs one job at the next requester, and checks the response.
func (c *crowd) call(lane, tokens int, job []byte) {
	ctx, cancel := context.WithTimeout(context.Background(), crowdPatience)
	defer cancel()
	requester := c.requesters[c.turn.Add(1)%uint64(len(c.requesters))]
	count := 0
	for chunk, err := range requester.Stream(ctx, queue, job) {
		check("run a job", err)
		expected := job
		if count < tokens {
			expected = job[:tokenBytes]
			c.received[lane] <- struct{}{}
		}
		if !bytes.Equal(chunk, expected) {
			log.Fatal("a chunk differs from its job")
		}
		count++
	}
	if count != tokens+1 {
		log.Fatalf("received %d chunks instead of %d", count, tokens+1)
	}
}

// run runs a number of jobs, of which -window are in flight.
func (c *crowd) run(jobs, tokens int) {
	var started atomic.Int64
	var lanes sync.WaitGroup
	for lane := range c.received {
		lanes.Go(func() {
			job := newJob(*size)
			binary.BigEndian.PutUint64(job, uint64(lane))
			binary.BigEndian.PutUint64(job[8:], uint64(tokens))
			for started.Add(1) <= int64(jobs) {
				c.call(lane, tokens, job)
			}
		})
	}
	lanes.Wait()
}

// runCrowd connects the clients. It then executes each line "JOBS TOKENS" of the standard input, and prints "done".
func runCrowd(requesters int) {
	c := &crowd{}
	for range *window {
		c.received = append(c.received, make(chan struct{}, 1))
	}
	for range *workers {
		worker := connectPatiently()
		go func() {
			check("work", worker.Work(context.Background(), queue, c.handle, ringpost.WithSlots(crowdSlots)))
		}()
	}
	for range requesters {
		c.requesters = append(c.requesters, connectPatiently())
	}
	for {
		var jobs, tokens int
		_, err := fmt.Scanln(&jobs, &tokens)
		if err == io.EOF {
			return
		}
		check("read a command", err)
		c.run(jobs, tokens)
		fmt.Println("done")
	}
}
