// SPDX-License-Identifier: Apache-2.0

// This file has a requester and a worker for each library.
package main

import (
	"context"

	"github.com/nats-io/nats.go"

	"ringpost"
)

type sdkClient struct{ *ringpost.Client }

func connectSDK() client {
	c, err := ringpost.Connect(*server, nats.Timeout(jobTimeout)) // A node under callgrind answers slowly.
	check("connect", err)
	return sdkClient{c}
}

func (c sdkClient) serve(perform func([]byte)) {
	handler := func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		perform(job.Data)
		for range *chunks - 1 {
			awaitChunk()
			check("send a chunk", job.Send(job.Data))
		}
		awaitChunk()
		return job.Data, nil
	}
	go func() { check("work", c.Work(context.Background(), queue, handler, ringpost.WithSlots(*window))) }()
}

func (c sdkClient) caller() func([]byte, func([]byte)) {
	return func(job []byte, receive func([]byte)) {
		ctx, cancel := context.WithTimeout(context.Background(), jobTimeout)
		defer cancel()
		if *isTask {
			task, err := c.Submit(ctx, queue, job)
			check("submit a task", err)
			result, err := task.Result(ctx)
			check("run a task", err)
			receive(result)
			return
		}
		if *chunks == 1 {
			response, err := c.Call(ctx, queue, job)
			check("run a job", err)
			receive(response)
			return
		}
		for chunk, err := range c.Stream(ctx, queue, job) {
			check("run a job", err)
			receive(chunk)
		}
	}
}

type natsClient struct{ *nats.Conn }

func connectNATS() client {
	c, err := nats.Connect(*server, nats.NoReconnect())
	check("connect", err)
	return natsClient{c}
}

func (c natsClient) serve(perform func([]byte)) {
	respond := func(m *nats.Msg) {
		perform(m.Data)
		for range *chunks {
			awaitChunk()
			check("reply", m.Respond(m.Data))
		}
	}
	handler := respond
	if *pause > 0 {
		// A subscription runs one handler at a time, but the jobs must pause side by side.
		handler = func(m *nats.Msg) { go respond(m) }
	}
	_, err := c.QueueSubscribe(queue, "workers", handler)
	check("subscribe", err)
	check("subscribe", c.Flush())
}

func (c natsClient) caller() func([]byte, func([]byte)) {
	if *chunks == 1 {
		return func(job []byte, receive func([]byte)) {
			reply, err := c.Request(queue, job, jobTimeout)
			check("make a request", err)
			receive(reply.Data)
		}
	}
	// A response of several messages needs an inbox of its own, which all jobs of the goroutine reuse.
	inbox, err := c.SubscribeSync(c.NewInbox())
	check("subscribe", err)
	return func(job []byte, receive func([]byte)) {
		check("make a request", c.PublishRequest(queue, inbox.Subject, job))
		for range *chunks {
			reply, err := inbox.NextMsg(jobTimeout)
			check("receive a reply", err)
			receive(reply.Data)
		}
	}
}
