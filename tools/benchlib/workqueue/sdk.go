// SPDX-License-Identifier: Apache-2.0

// Plain messages through Ringpost's Go SDK.
package main

import (
	"context"
	"sync/atomic"

	"ringpost"
)

type sdkQueue struct {
	values    chan []byte
	confirmed atomic.Int64
}

func openSDK(l *load) queue {
	producer, err := ringpost.Connect("nats://" + l.producer)
	check("connect the producer", err)
	consumer, err := ringpost.Connect("nats://" + l.consumer)
	check("connect the consumer", err)
	q := &sdkQueue{values: make(chan []byte, l.window)}
	for range l.window {
		go func() {
			for value := range q.values {
				check("publish", producer.Publish(background, l.name, value))
				q.confirmed.Add(1)
			}
		}()
	}
	consume := func(_ context.Context, message *ringpost.Job) ([]byte, error) {
		l.delivered(message.Data)
		return nil, nil
	}
	go func() { check("consume", consumer.Work(background, l.name, consume, ringpost.WithSlots(l.window))) }()
	return q
}

func (q *sdkQueue) publish(values [][]byte) {
	for _, value := range values {
		q.values <- value
	}
}

// settle cannot wait for the last acks, which the SDK sends by itself.
func (q *sdkQueue) settle(total int) {
	await(func() bool { return q.confirmed.Load() == int64(total) })
}
