// SPDX-License-Identifier: Apache-2.0

// This file has the load "fleet": thousands of clients with TLS and logins, each of which runs one job and waits for one.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"ringpost"
)

const (
	// firstConnections is how many clients connect at a time before the fault.
	firstConnections = 16
	fleetChunkPause  = time.Second
	fleetTimeout     = 5 * time.Minute
)

var (
	clientCount = flag.Int("clients", 4000, "the clients of the load fleet")
	caFile      = flag.String("ca", "", "the PEM file of the authority that has signed the servers' certificates")
	password    = flag.String("password", "", "the password of the user root")
)

// A fleet runs its jobs until all of them have started and the fault has long passed.
type fleet struct {
	*tally
	started sync.WaitGroup
	mayEnd  chan struct{}
	once    []sync.Once
}

// serve streams a number each second for an ordinary job, and is silent until its end for an idempotent one.
func (f *fleet) serve(ctx context.Context, job *ringpost.Job) ([]byte, error) {
	number := f.start(job)
	f.once[number].Do(f.started.Done)
	for chunk := 0; ; chunk++ {
		select {
		case <-f.mayEnd:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(fleetChunkPause):
		}
		if isIdempotent(number) {
			continue
		}
		if err := job.Send([]byte(strconv.Itoa(chunk))); err != nil {
			return nil, err
		}
	}
}

// call runs a job, and returns the longest pause between two of its chunks.
func (f *fleet) call(c *ringpost.Client, number int) (pause time.Duration, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), fleetTimeout)
	defer cancel()
	count, lastAt := 0, time.Now()
	for chunk, err := range c.Stream(ctx, queue, []byte(strconv.Itoa(number)), optionsOf(number)...) {
		if err != nil {
			return 0, err
		}
		if string(chunk) != strconv.Itoa(count) {
			check("read a response", errors.New("a chunk is missing or repeated"))
		}
		if count > 0 {
			pause = max(pause, time.Since(lastAt))
		}
		count, lastAt = count+1, time.Now()
	}
	return pause, nil
}

func (f *fleet) connect() []*ringpost.Client {
	authority, err := os.ReadFile(*caFile)
	check("read the authority", err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)

	clients := make([]*ringpost.Client, *clientCount)
	var connecting sync.WaitGroup
	for first := range firstConnections {
		connecting.Go(func() {
			for i := first; i < len(clients); i += firstConnections {
				c := mustConnect(flag.Arg(i%flag.NArg()), ringpost.WithTLS(config), ringpost.WithLogin("root", *password))
				go func() { check("work", c.Work(context.Background(), queue, f.serve)) }()
				clients[i] = c
			}
		})
	}
	connecting.Wait()
	return clients
}

func runFleet() map[string]float64 {
	f := &fleet{tally: newTally(), mayEnd: make(chan struct{}), once: make([]sync.Once, *clientCount)}
	f.started.Add(*clientCount)
	pauses := make([]time.Duration, *clientCount)
	var calls sync.WaitGroup
	for number, c := range f.connect() {
		calls.Go(func() {
			pause, err := f.call(c, number)
			pauses[number] = pause
			f.once[number].Do(f.started.Done)
			f.end(number, 0, err)
		})
	}
	f.started.Wait()
	time.Sleep(*duration)
	requestFault()
	time.Sleep(3 * *duration)
	close(f.mayEnd)
	calls.Wait()
	figures := f.snapshot()
	figures["pause"] = slices.Max(pauses).Seconds()
	return figures
}
