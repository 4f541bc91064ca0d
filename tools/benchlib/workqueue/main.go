// SPDX-License-Identifier: Apache-2.0

// Command workqueue measures a work queue through a system's stock Go client. tools/bench runs it.
//
// One producer and one consumer share the process. At most -window messages are between publication and delivery. A
// message counts only when the server has confirmed the message and the consumer has acknowledged it. The result is one
// line of JSON.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"sync"
	"time"
)

// A queue is one system's work queue, with a consumer that passes each message to load.delivered and acknowledges it.
type queue interface {
	// publish sends the messages. It may return before the server has confirmed them.
	publish(values [][]byte)
	// settle waits until the server has confirmed `total` messages and has removed them after their acks.
	settle(total int)
}

type load struct {
	producer, consumer string // the addresses of the servers
	name               string // a queue name that no earlier run has used
	window, batch      int
	size               int
	replicas           int  // of a JetStream stream
	file               bool // a JetStream stream uses file storage
	epoch              time.Time
	credit             chan struct{} // one entry for each undelivered message
	published          int

	lock      sync.Mutex
	latencies []time.Duration
}

var (
	background = context.Background()
	systems    = map[string]func(*load) queue{
		"etcd": openEtcd, "jetstream": openJetStream, "redis": openRedis, "sdk": openSDK,
	}
)

func check(what string, err error) {
	if err != nil {
		log.Fatalf("cannot %s: %v", what, err)
	}
}

// await polls a condition. The watchdog in main ends a wait that takes too long.
func await(condition func() bool) {
	for !condition() {
		time.Sleep(200 * time.Microsecond)
	}
}

// delivered records the latency of a message, whose first eight bytes are the time of its publication.
func (l *load) delivered(value []byte) {
	if len(value) != l.size {
		log.Fatalf("received a message of %d bytes instead of %d", len(value), l.size)
	}
	latency := time.Since(l.epoch) - time.Duration(binary.BigEndian.Uint64(value))
	l.lock.Lock()
	l.latencies = append(l.latencies, latency)
	l.lock.Unlock()
	<-l.credit
}

// run publishes for the given time, waits until the queue is empty, and returns the elapsed time and the sorted latencies.
func (l *load) run(q queue, duration time.Duration) (time.Duration, []time.Duration) {
	start, before := time.Now(), l.published
	for time.Since(start) < duration {
		values := make([][]byte, l.batch)
		for range values {
			l.credit <- struct{}{}
		}
		now := uint64(time.Since(l.epoch))
		for i := range values {
			values[i] = make([]byte, l.size)
			binary.BigEndian.PutUint64(values[i], now)
		}
		q.publish(values)
		l.published += l.batch
	}
	await(func() bool { return len(l.credit) == 0 })
	q.settle(l.published)
	elapsed := time.Since(start)

	l.lock.Lock()
	defer l.lock.Unlock()
	latencies := l.latencies
	l.latencies = nil
	if len(latencies) != l.published-before {
		log.Fatalf("published %d messages, but received %d", l.published-before, len(latencies))
	}
	slices.Sort(latencies)
	return elapsed, latencies
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("workqueue: ")
	l := &load{epoch: time.Now(), name: fmt.Sprintf("bench%x", time.Now().UnixNano())}
	system := flag.String("system", "etcd", "the client library: etcd, jetstream, redis or sdk")
	seconds := flag.Float64("seconds", 1, "the measured time")
	flag.StringVar(&l.producer, "producer", "", "the HOST:PORT of the producer's server")
	flag.StringVar(&l.consumer, "consumer", "", "the HOST:PORT of the consumer's server")
	flag.IntVar(&l.window, "window", 256, "the largest number of messages between publication and delivery")
	flag.IntVar(&l.batch, "batch", 1, "the messages in one etcd transaction or Redis pipeline")
	flag.IntVar(&l.size, "size", 64, "the bytes of a message, at least 8")
	flag.IntVar(&l.replicas, "replicas", 1, "the replicas of a JetStream stream")
	flag.BoolVar(&l.file, "file", false, "give a JetStream stream file storage")
	flag.Parse()
	open := systems[*system]
	if open == nil || l.producer == "" || l.consumer == "" || l.batch < 1 || l.window < l.batch || l.size < 8 {
		flag.Usage()
		os.Exit(2)
	}
	duration := time.Duration(*seconds * float64(time.Second))
	time.AfterFunc(2*duration+time.Minute, func() { log.Fatal("timed out waiting for the server") })
	l.credit = make(chan struct{}, l.window)

	q := open(l)
	l.run(q, duration/4) // The warm-up also waits until the consumer is ready.
	elapsed, latencies := l.run(q, duration)

	count := len(latencies)
	result := map[string]any{"messages": count, "published": l.published, "rate": float64(count) / elapsed.Seconds()}
	for name, oneIn := range map[string]int{"p50": 2, "p99": 100} {
		if count >= oneIn {
			result[name] = float64(latencies[count-1-count/oneIn]) / float64(time.Microsecond)
		}
	}
	check("write the result", json.NewEncoder(os.Stdout).Encode(result))
}
