// SPDX-License-Identifier: Apache-2.0

// A Redis stream with a consumer group, through go-redis. A batch of additions is one pipeline.
package main

import (
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

const group = "workers"

type redisQueue struct {
	stream   string
	producer *redis.Client
	acked    atomic.Int64
}

func openRedis(l *load) queue {
	q := &redisQueue{stream: l.name, producer: redis.NewClient(&redis.Options{Addr: l.producer})}
	consumer := redis.NewClient(&redis.Options{Addr: l.consumer})
	check("create the stream", consumer.XGroupCreateMkStream(background, q.stream, group, "0").Err())
	read := &redis.XReadGroupArgs{Streams: []string{q.stream, ">"}, Group: group, Consumer: "worker", Count: int64(l.window)}
	go func() {
		for {
			streams, err := consumer.XReadGroup(background, read).Result()
			check("read the stream", err)
			ids := make([]string, len(streams[0].Messages))
			for i, message := range streams[0].Messages {
				ids[i] = message.ID
				l.delivered([]byte(message.Values["value"].(string)))
			}
			// An ack alone would leave the message in the stream, where a work queue removes it.
			_, err = consumer.Pipelined(background, func(pipeline redis.Pipeliner) error {
				pipeline.XAck(background, q.stream, group, ids...)
				pipeline.XDel(background, q.stream, ids...)
				return nil
			})
			check("acknowledge", err)
			q.acked.Add(int64(len(ids)))
		}
	}()
	return q
}

func (q *redisQueue) publish(values [][]byte) {
	_, err := q.producer.Pipelined(background, func(pipeline redis.Pipeliner) error {
		for _, value := range values {
			pipeline.XAdd(background, &redis.XAddArgs{Stream: q.stream, Values: []any{"value", value}})
		}
		return nil
	})
	check("add to the stream", err)
}

func (q *redisQueue) settle(total int) {
	await(func() bool { return q.acked.Load() == int64(total) })
}
