// SPDX-License-Identifier: Apache-2.0

// Ringpost's queue keys through etcd's client. A batch of puts or of acks is one transaction.
package main

import (
	"crypto/rand"
	"fmt"
	"log"
	"slices"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type etcdQueue struct {
	keys             []string // The puts of a transaction need different keys.
	puts             chan []clientv3.Op
	confirmed, acked atomic.Int64
}

// execute starts enough goroutines to keep the window in flight. Each one performs calls and counts their operations.
func execute(l *load, client *clientv3.Client, done *atomic.Int64) chan []clientv3.Op {
	calls := make(chan []clientv3.Op, l.window)
	for range l.window / l.batch {
		go func() {
			for ops := range calls {
				var err error
				if len(ops) == 1 {
					_, err = client.Do(background, ops[0])
				} else {
					_, err = client.Txn(background).Then(ops...).Commit()
				}
				check("put or acknowledge", err)
				done.Add(int64(len(ops)))
			}
		}()
	}
	return calls
}

func openEtcd(l *load) queue {
	producer, err := clientv3.NewFromURL(l.producer)
	check("connect the producer", err)
	consumer, err := clientv3.NewFromURL(l.consumer)
	check("connect the consumer", err)
	q := &etcdQueue{}
	for i := range l.batch {
		q.keys = append(q.keys, fmt.Sprintf("/q/%s/p/%d", l.name, i))
	}
	q.puts = execute(l, producer, &q.confirmed)
	acks := execute(l, consumer, &q.acked)

	var uuid [16]byte
	rand.Read(uuid[:])
	watch := consumer.Watch(background, fmt.Sprintf("/q/%s/c/%x", l.name, uuid))
	go func() {
		for response := range watch {
			check("watch the queue", response.Err())
			for events := range slices.Chunk(response.Events, l.batch) {
				ops := make([]clientv3.Op, len(events))
				for i, event := range events {
					ops[i] = clientv3.OpDelete(string(event.Kv.Key))
					l.delivered(event.Kv.Value)
				}
				acks <- ops
			}
		}
		log.Fatal("the server ended the watch")
	}()
	return q
}

func (q *etcdQueue) publish(values [][]byte) {
	ops := make([]clientv3.Op, len(values))
	for i, value := range values {
		ops[i] = clientv3.OpPut(q.keys[i], string(value))
	}
	q.puts <- ops
}

func (q *etcdQueue) settle(total int) {
	await(func() bool { return q.confirmed.Load() == int64(total) && q.acked.Load() == int64(total) })
}
