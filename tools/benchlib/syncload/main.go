// SPDX-License-Identifier: Apache-2.0

// Command syncload measures how much a stored queue waits for its disk, through a system's stock Go client. tools/bench
// runs it.
//
// The role "work" prints "ready", and serves the queue until it is killed. Each other role prints one line of JSON.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The Python worker has the same name for the queue, and the same last message.
	queueName = "bench"
	lastText  = "last"

	fillers        = 64
	backlogPerS    = 20000 // A backlog has at most so many messages for each second of the run.
	newQueues      = 9
	putPause       = 2 * time.Millisecond
	firstPutPause  = 50 * time.Millisecond
	taskInterval   = 5 * time.Millisecond
	jobPauseMax    = 10 * time.Millisecond
	serverPatience = time.Minute
)

// A system is a client of one kind of server. Each method waits for the server's confirmation.
type system interface {
	// create makes the empty queue, with all that a worker needs.
	create()
	// putFirst stores a message in a queue that does not exist yet.
	putFirst(queue string, data []byte)
	put(data []byte)
	// work passes each message to `handle` and acknowledges the message. When `handle` has returned false, work waits
	// until the server has processed the acks, and returns.
	work(slots int, handle func(data []byte) bool)
}

// A jobSystem also carries requests that it does not store. Its workers echo them.
type jobSystem interface {
	system
	submitTask(data []byte)
	call(data []byte) []byte
}

type load struct {
	system
	duration time.Duration
	slots    int
}

type figures map[string]float64

var (
	background = context.Background()
	body       = bytes.Repeat([]byte("x"), 64)
	systems    = map[string]func(servers []string) system{"sdk": openSDK, "redis": openRedis, "jetstream": openJetStream}
	roles      = map[string]func(load) figures{
		"create": create, "work": work, "fill": fill, "drain": drain, "puts": puts, "jobs": jobs, "first-puts": firstPuts,
	}
)

func check(what string, err error) {
	if err != nil {
		log.Fatalf("cannot %s: %v", what, err)
	}
}

func timed(operation func()) time.Duration {
	start := time.Now()
	operation()
	return time.Since(start)
}

func median(times []time.Duration) figures {
	slices.Sort(times)
	return figures{"ms": float64(times[len(times)/2]) / float64(time.Millisecond)}
}

// repeat returns the median time of an operation. The first operation is a warm-up, which may wait for a worker.
func (l load) repeat(pause func() time.Duration, operation func()) figures {
	operation()
	var times []time.Duration
	for start := time.Now(); len(times) == 0 || time.Since(start) < l.duration; {
		time.Sleep(pause())
		times = append(times, timed(operation))
	}
	return median(times)
}

func create(l load) figures {
	l.create()
	return figures{}
}

func work(l load) figures {
	fmt.Println("ready")
	l.work(l.slots, func([]byte) bool { return true })
	return nil
}

// fill stores a backlog, and marks its end.
func fill(l load) figures {
	var count atomic.Int64
	var group sync.WaitGroup
	start, most := time.Now(), int64(backlogPerS*l.duration.Seconds())
	for range fillers {
		group.Go(func() {
			for more := true; more; more = count.Add(1) < most && time.Since(start) < l.duration {
				l.put(body)
			}
		})
	}
	group.Wait()
	l.put([]byte(lastText))
	return figures{"messages": float64(count.Load() + 1)}
}

// drain works until the backlog or the time ends. The time counts from the first delivery until the last ack is processed.
func drain(l load) figures {
	var start time.Time
	count := 0
	l.work(1, func(data []byte) bool {
		if count == 0 {
			start = time.Now()
		}
		count++
		return string(data) != lastText && time.Since(start) < l.duration
	})
	return figures{"jobs": float64(count), "seconds": time.Since(start).Seconds()}
}

func puts(l load) figures {
	return l.repeat(func() time.Duration { return putPause }, func() { l.put(body) })
}

// jobs pauses at random, so that the jobs meet every phase of the tasks' syncs.
func jobs(l load) figures {
	s, ok := l.system.(jobSystem)
	if !ok {
		log.Fatal("this system has no jobs")
	}
	s.submitTask(body)
	go func() {
		for range time.Tick(taskInterval) {
			s.submitTask(body)
		}
	}()
	return l.repeat(func() time.Duration { return rand.N(jobPauseMax) }, func() {
		if !bytes.Equal(s.call(body), body) {
			log.Fatal("a response differs from its request")
		}
	})
}

func firstPuts(l load) figures {
	var times []time.Duration
	for i := range newQueues {
		time.Sleep(firstPutPause)
		times = append(times, timed(func() { l.putFirst(fmt.Sprint("new", i), body) }))
	}
	return median(times)
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("syncload: ")
	name := flag.String("system", "sdk", "the client library: sdk, redis or jetstream")
	role := flag.String("role", "", "create, work, fill, drain, puts, jobs or first-puts")
	servers := flag.String("servers", "", "the HOST:PORT of each node, separated by commas")
	seconds := flag.Float64("seconds", 1, "the measured time")
	slots := flag.Int("slots", 1, "the slots of the role work")
	flag.Parse()
	open, run := systems[*name], roles[*role]
	if open == nil || run == nil || *servers == "" || *slots < 1 {
		flag.Usage()
		os.Exit(2)
	}
	duration := time.Duration(*seconds * float64(time.Second))
	time.AfterFunc(2*duration+serverPatience, func() { log.Fatal("timed out waiting for the server") })
	result := run(load{open(strings.Split(*servers, ",")), duration, *slots})
	check("write the result", json.NewEncoder(os.Stdout).Encode(result))
}
