// SPDX-License-Identifier: Apache-2.0

// A Redis stream with a consumer group, through go-redis.
package main

import "github.com/redis/go-redis/v9"

const group = "workers"

type redisSystem struct{ client *redis.Client }

func openRedis(servers []string) system {
	// The read timeout is off, because a pipeline ends with a read that blocks.
	return redisSystem{redis.NewClient(&redis.Options{Addr: servers[0], PoolSize: fillers, ReadTimeout: -1})}
}

func (s redisSystem) create() {
	check("create the stream", s.client.XGroupCreateMkStream(background, queueName, group, "0").Err())
}

func (s redisSystem) putFirst(queue string, data []byte) {
	check("add to the stream", s.client.XAdd(background, &redis.XAddArgs{Stream: queue, Values: []any{"value", data}}).Err())
}

func (s redisSystem) put(data []byte) { s.putFirst(queueName, data) }

// work sends the acks and the next read in one pipeline, so that they share a sync.
func (s redisSystem) work(slots int, handle func([]byte) bool) {
	next := &redis.XReadGroupArgs{Streams: []string{queueName, ">"}, Group: group, Consumer: "worker", Count: int64(slots)}
	pipeline := s.client.Pipeline()
	for more := true; more; {
		read := pipeline.XReadGroup(background, next)
		_, err := pipeline.Exec(background)
		check("read the stream", err)
		for _, message := range read.Val()[0].Messages {
			more = handle([]byte(message.Values["value"].(string))) && more
			pipeline.XAck(background, queueName, group, message.ID)
			pipeline.XDel(background, queueName, message.ID)
		}
	}
	_, err := pipeline.Exec(background)
	check("acknowledge", err)
}
