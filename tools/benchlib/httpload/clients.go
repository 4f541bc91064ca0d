// SPDX-License-Identifier: Apache-2.0

// This file has the clients. Any failed or wrong response ends the program.

package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	requestBody = `{"model":"model","messages":[{"role":"user","content":"What is the capital of France?"}],"max_tokens":300}`
	// A stream has a random number of events between these two.
	eventsMin, eventsMax = 100, 300
	idleConnectionsMax   = 1024
)

var client = http.Client{Timeout: patience, Transport: &http.Transport{MaxIdleConnsPerHost: idleConnectionsMax}}

func post(url string) *http.Response {
	response, err := client.Post(url, "application/json", strings.NewReader(requestBody))
	check(err)
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		log.Fatalf("%s has the status %d: %s", url, response.StatusCode, text)
	}
	return response
}

// An arrival is one request of the schedule, with its result.
type arrival struct {
	at, service time.Duration
	url         string

	latency  time.Duration // from the scheduled time
	requests int           // that the server had
}

// schedule returns Poisson arrivals with exponential service times. The number of front ends changes neither.
func schedule(fronts []string) []arrival {
	random := rand.New(rand.NewPCG(*seed, 0))
	var arrivals []arrival
	for at := time.Duration(0); at < *warmUp+*duration; {
		serviceTime := time.Duration(random.ExpFloat64() * float64(*service))
		front := fronts[random.Uint64()%uint64(len(fronts))]
		url := fmt.Sprintf("%s/run?for=%dns", front, serviceTime.Nanoseconds())
		arrivals = append(arrivals, arrival{at: at, service: serviceTime, url: url})
		at += time.Duration(random.ExpFloat64() / *rate * float64(time.Second))
	}
	return arrivals
}

func (a *arrival) send(start time.Time) {
	response := post(a.url)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	check(err)
	a.latency = time.Since(start) - a.at
	if string(body) != requestBody || a.latency < a.service {
		log.Fatalf("%s has answered %q after %v", a.url, body, a.latency)
	}
	a.requests, err = strconv.Atoi(response.Header.Get("Requests"))
	check(err)
}

// runRequests sends each request at its scheduled time, however many are outstanding.
func runRequests(fronts []string) figures {
	arrivals := schedule(fronts)
	var completed atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		start, pacer := time.Now(), newAlarm()
		for i := range arrivals {
			pacer.sleep(arrivals[i].at - time.Since(start))
			running.Go(func() {
				arrivals[i].send(start)
				completed.Add(1)
			})
		}
	})
	report := measureCPU(completed.Load)
	running.Wait()

	var latencies []time.Duration
	for _, a := range arrivals {
		report["most"] = max(report["most"], float64(a.requests))
		if a.at >= *warmUp {
			latencies = append(latencies, a.latency)
		}
	}
	report.addPercentiles(latencies)
	return report
}

// runStreams replaces each stream as soon as the stream ends. A latency is the time from an event's write to its arrival.
func runStreams(fronts []string) figures {
	var mu sync.Mutex
	var latencies []time.Duration
	var completed atomic.Int64
	start := time.Now()
	onEvent := func(latency time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		completed.Add(1)
		if time.Since(start) >= *warmUp {
			latencies = append(latencies, latency)
		}
	}
	for i := range *streams {
		random := rand.New(rand.NewPCG(*seed, uint64(i)))
		go func() {
			// The first stream has only a remainder, so that streams end at their usual rate from the start.
			for events := 1 + random.IntN(eventsMax); ; events = eventsMin + random.IntN(eventsMax-eventsMin) {
				readStream(fronts[random.Uint64()%uint64(len(fronts))], events, onEvent)
			}
		}()
	}
	report := measureCPU(completed.Load)
	mu.Lock() // The streams stop here, and end with the program.
	report.addPercentiles(latencies)
	return report
}

func readStream(front string, events int, onEvent func(latency time.Duration)) {
	response := post(fmt.Sprintf("%s/stream?events=%d", front, events))
	defer response.Body.Close()
	received := 0
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		if len(lines.Bytes()) == 0 {
			continue
		}
		created, _, _ := bytes.Cut(bytes.TrimPrefix(lines.Bytes(), []byte(eventPrefix)), []byte(","))
		createdNs, err := strconv.ParseInt(string(created), 10, 64)
		check(err)
		onEvent(time.Since(time.Unix(0, createdNs)))
		received++
	}
	check(lines.Err())
	if received != events {
		log.Fatalf("a stream of %s has %d events instead of %d", front, received, events)
	}
}

// addPercentiles adds the median and p99 in milliseconds.
func (f figures) addPercentiles(latencies []time.Duration) {
	slices.Sort(latencies)
	for _, percent := range []int{50, 99} {
		f["p"+strconv.Itoa(percent)] = latencies[len(latencies)*percent/100].Seconds() * 1e3
	}
}
