// SPDX-License-Identifier: Apache-2.0

// A queue with the default settings, through Ringpost's Go SDK.
package main

import (
	"context"

	"ringpost"
)

type sdkSystem struct{ client *ringpost.Client }

// openSDK connects to the first node, which the first put makes the dispatcher.
func openSDK(servers []string) system {
	client, err := ringpost.Connect("nats://" + servers[0])
	check("connect", err)
	return sdkSystem{client}
}

// create moves the queue to disk with a message, which it removes again.
func (s sdkSystem) create() {
	s.put(body)
	s.work(1, func([]byte) bool { return false })
}

func (s sdkSystem) putFirst(queue string, data []byte) {
	check("publish", s.client.Publish(background, queue, data))
}

func (s sdkSystem) put(data []byte) { s.putFirst(queueName, data) }

func (s sdkSystem) work(slots int, handle func([]byte) bool) {
	ctx, stop := context.WithCancel(background)
	defer stop()
	check("work", s.client.Work(ctx, queueName, func(_ context.Context, job *ringpost.Job) ([]byte, error) {
		if !handle(job.Data) {
			stop()
		}
		return job.Data, nil
	}, ringpost.WithSlots(slots)))
}

func (s sdkSystem) submitTask(data []byte) {
	_, err := s.client.Submit(background, queueName, data)
	check("submit a task", err)
}

func (s sdkSystem) call(data []byte) []byte {
	response, err := s.client.Call(background, queueName, data)
	check("call", err)
	return response
}
