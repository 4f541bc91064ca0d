// SPDX-License-Identifier: Apache-2.0

// The visits that use the Go SDK, and the long jobs that a fault interrupts.
package main

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"ringpost"
)

// handle acts as the header "Act" says, and otherwise returns the data.
func handle(ctx context.Context, job *ringpost.Job) ([]byte, error) {
	switch job.Header.Get("Act") {
	case "fail":
		return nil, ringpost.Fail("PLANNED", newName())
	case "retry":
		if job.Attempt == 1 {
			job.SetProgress(newName())
			return nil, ringpost.Retry(time.Millisecond, newName())
		}
	case "stream":
		for range 6 {
			if err := job.Send(job.Data); err != nil {
				return nil, err
			}
			select {
			case <-ctx.Done():
			case <-time.After(500 * time.Millisecond):
			}
		}
	}
	return job.Data, nil
}

func act(how string) ringpost.HeaderOption { return ringpost.WithHeader("Act", how) }

// variation gives the first items of a visit one feature each.
func (v *visit) variation(item int) ringpost.HeaderOption {
	switch item {
	case 0:
		return act("fail")
	case 1:
		return ringpost.WithGroup(v.name)
	case 2:
		return ringpost.WithAffinity(v.name)
	case 3:
		return ringpost.WithDelay(5 * time.Millisecond)
	case 4:
		return ringpost.WithPriority(7)
	default:
		return act("echo")
	}
}

func isPlanned(err error) bool {
	failure, ok := errors.AsType[*ringpost.JobError](err)
	return ok && failure.Code == "PLANNED"
}

// serve starts a worker, and sends all items at once from a second connection. The successes count under `figure`.
func (v *visit) serve(queue, figure string, items int, send func(*ringpost.Client, int) error) error {
	worker, err := v.connectSDK()
	if err != nil {
		return err
	}
	defer worker.Close()
	sender, err := v.connectSDK()
	if err != nil {
		return err
	}
	defer sender.Close()

	working, stop := context.WithCancel(v.ctx)
	stopped := make(chan error, 1)
	go func() {
		stopped <- worker.Work(working, queue, handle, ringpost.WithSlots(items), ringpost.WithName(v.name),
			ringpost.WithCapabilities(v.name))
	}()
	var sending sync.WaitGroup
	failures := make([]error, items)
	for item := range items {
		sending.Go(func() {
			if err := send(sender, item); err == nil || isPlanned(err) {
				count(figure, 1)
			} else {
				failures[item] = err
			}
		})
	}
	sending.Wait()
	stop()
	select {
	case err = <-stopped:
	case <-v.ctx.Done():
		err = v.ctx.Err()
	}
	return cmp.Or(cmp.Or(failures...), err)
}

func (v *visit) jobs() error {
	queue := v.queue("jobs")
	return v.serve(queue, "jobs", 150, func(client *ringpost.Client, item int) error {
		if item == 5 {
			// Leaving the loop cancels the running job.
			for _, err := range client.Stream(v.ctx, queue, payload(), act("stream"), ringpost.WithNeed(v.name), ringpost.WithWait()) {
				return err
			}
		}
		_, err := client.Call(v.ctx, queue, payload(), v.variation(item))
		return err
	})
}

func (v *visit) tasks() error {
	queue := v.queue("tasks")
	const retried, cancelled, forgotten = 5, 6, 7
	return v.serve(queue, "tasks", 80, func(client *ringpost.Client, item int) error {
		option := v.variation(item)
		switch item {
		case retried:
			option = act("retry")
		case cancelled:
			option = ringpost.WithDelay(time.Second)
		}
		task, err := client.Submit(v.ctx, queue, payload(), option)
		if err != nil {
			return err
		}
		if item == cancelled {
			_, err = task.Cancel(v.ctx)
			return err
		}
		_, err = task.Result(v.ctx)
		if err == nil && item == forgotten {
			_, err = task.Forget(v.ctx)
		}
		return err
	})
}

// messages does not wait for the worker, so some messages expire and become dead letters.
func (v *visit) messages() error {
	queue := v.queue("messages")
	return v.serve(queue, "messages", 150, func(client *ringpost.Client, item int) error {
		return client.Publish(v.ctx, queue, payload(), v.variation(item))
	})
}

// crash lets a requester or a worker vanish while its job runs.
func (v *visit) crash() error {
	ctx, vanish := context.WithCancel(v.ctx)
	defer vanish()
	requester, err := (&visit{ctx, v.name}).connectSDK()
	if err != nil {
		return err
	}
	defer requester.Close()
	worker, err := v.connectSDK()
	if err != nil {
		return err
	}
	defer worker.Close()
	if oneIn(2) {
		requester, worker = worker, requester
	}
	queue := v.queue("crashes")
	go worker.Work(v.ctx, queue, handle, ringpost.WithCapabilities(v.name))
	for _, err = range requester.Stream(v.ctx, queue, payload(), act("stream"), ringpost.WithNeed(v.name), ringpost.WithWait()) {
		vanish()
		// The connection must close before the SDK can cancel the job.
		time.Sleep(20 * time.Millisecond)
		break
	}
	return err
}

// startLongJobs keeps jobs running between all pairs of nodes, so that the loss of any node makes requesters rejoin
// their jobs. The returned function waits for the last jobs.
func startLongJobs() (stop func()) {
	const jobsOfPair = 4
	forever := context.Background()
	requesting, stopRequests := context.WithCancel(forever)
	starting, cancel := context.WithTimeout(forever, patience)
	defer cancel()
	var clients []*ringpost.Client
	for _, n := range nodes {
		clients = append(clients, must(ringpost.ConnectWhenReady(starting, n.anyNATS(), ringpost.WithTLS(tlsConfig),
			ringpost.WithLogin("app", *password))))
	}
	var requesters sync.WaitGroup
	for _, worker := range clients {
		queue := "long-" + newName()
		go worker.Work(forever, queue, handle, ringpost.WithSlots(jobsOfPair*len(clients)))
		for i := range jobsOfPair * len(clients) {
			requesters.Go(func() {
				for requesting.Err() == nil {
					if _, err := clients[i%len(clients)].Call(forever, queue, payload(), act("stream")); err == nil {
						count("jobs", 1)
					} else {
						time.Sleep(time.Second)
					}
				}
			})
		}
	}
	return func() {
		stopRequests()
		requesters.Wait()
		for _, client := range clients {
			client.Close()
		}
	}
}
