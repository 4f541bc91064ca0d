// SPDX-License-Identifier: Apache-2.0

// This file has a requester and a worker for each library.
package main

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"

	"ringpost"
)

const (
	// A NATS requester gives up after these times without its first chunk, and without a later one.
	firstChunkTimeout, chunkTimeout = 2 * time.Second, 6 * time.Second
	resubmissionsMax                = 3
)

type sdkClient struct{ *ringpost.Client }

func mustConnect(server string, options ...ringpost.ConnectOption) *ringpost.Client {
	c, err := ringpost.Connect(server, options...)
	check("connect", err)
	return c
}

func connectSDK(server string) client { return sdkClient{mustConnect(server)} }

func (c sdkClient) serve() {
	handler := func(_ context.Context, job *ringpost.Job) ([]byte, error) { return nil, respond(job.Data, job.Send) }
	go func() { check("work", c.Work(context.Background(), queue, handler, ringpost.WithSlots(streams/2))) }()
}

func (c sdkClient) run(j *job) error {
	ctx, cancel := context.WithTimeout(context.Background(), jobTimeout)
	defer cancel()
	var options []ringpost.JobOption
	if j.isIdempotent {
		options = append(options, ringpost.WithIdempotent())
	}
	for chunk, err := range c.Stream(ctx, queue, j.name, options...) {
		if err != nil {
			return err
		}
		check("read a response", j.receive(chunk))
	}
	return nil
}

type natsClient struct{ *nats.Conn }

func connectNATS(server string) client {
	c, err := nats.Connect(server, nats.PingInterval(time.Second), nats.MaxPingsOutstanding(3), nats.MaxReconnects(-1))
	check("connect", err)
	return natsClient{c}
}

func (c natsClient) serve() {
	_, err := c.QueueSubscribe(queue, "workers", func(m *nats.Msg) { go respond(m.Data, m.Respond) })
	check("subscribe", err)
	check("subscribe", c.Flush())
}

func (c natsClient) run(j *job) error {
	for resubmissions := 0; ; resubmissions++ {
		err := c.runOnce(j)
		if err == nil || !j.isIdempotent || j.chunks > 0 || resubmissions == resubmissionsMax {
			return err
		}
	}
}

func (c natsClient) runOnce(j *job) error {
	inbox, err := c.SubscribeSync(c.NewInbox())
	check("subscribe", err)
	defer inbox.Unsubscribe()
	check("make a request", c.PublishRequest(queue, inbox.Subject, j.name))
	for timeout := firstChunkTimeout; j.chunks < chunkCount(); timeout = chunkTimeout {
		reply, err := inbox.NextMsg(timeout)
		if err != nil {
			return err
		}
		if err := j.receive(reply.Data); err != nil {
			return err
		}
	}
	return nil
}
