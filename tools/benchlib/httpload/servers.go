// SPDX-License-Identifier: Apache-2.0

// This file has the HTTP servers.
//
// POST /run?for=DURATION takes that long, and answers with the request's body. A server runs such requests one after
// another, and the field Requests tells how many the server had when the request arrived.
//
// POST /stream?events=N gives server-sent events. As a language model does, a server makes one step at a time, which gives
// each of its streams one token.

package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	stepMin, stepMax = 10 * time.Millisecond, 20 * time.Millisecond

	// An event is a chunk of OpenAI's API, and `created` is the time of its write in nanoseconds.
	eventPrefix = `data: {"id":"chatcmpl-8f3a1c7e5b9d4e2f","object":"chat.completion.chunk","created":`
	eventSuffix = `,"model":"model","choices":[{"index":0,"delta":{"content":" token"},"finish_reason":null}]}` + "\n\n"
)

type server struct {
	requests atomic.Int64
	slot     chan alarm // has the alarm while no request runs; a channel serves its waiters in order

	mu       sync.Mutex
	stepDone chan struct{} // nil while no stream waits
	stepper  alarm
}

func runServers(ports []string) {
	for _, port := range ports {
		s := &server{slot: make(chan alarm, 1), stepper: newAlarm()}
		s.slot <- newAlarm()
		mux := http.NewServeMux()
		mux.HandleFunc("GET /health", func(http.ResponseWriter, *http.Request) {})
		mux.HandleFunc("POST /run", s.run)
		mux.HandleFunc("POST /stream", s.stream)
		mux.HandleFunc("POST /echo", echo)
		go func() { check(http.ListenAndServe("127.0.0.1:"+port, mux)) }()
	}
	select {}
}

func (s *server) run(w http.ResponseWriter, r *http.Request) {
	serviceTime, err := time.ParseDuration(r.URL.Query().Get("for"))
	check(err)
	body, err := io.ReadAll(r.Body)
	check(err)

	requests := s.requests.Add(1)
	slot := <-s.slot
	slot.sleep(serviceTime)
	s.slot <- slot
	s.requests.Add(-1)

	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Requests", strconv.FormatInt(requests, 10))
	_, _ = w.Write(body) // The client checks the response.
}

func (s *server) stream(w http.ResponseWriter, r *http.Request) {
	events, err := strconv.Atoi(r.URL.Query().Get("events"))
	check(err)
	w.Header().Set("Content-Type", "text/event-stream")
	controller := http.NewResponseController(w)
	for range events {
		<-s.joinStep()
		fmt.Fprint(w, eventPrefix, time.Now().UnixNano(), eventSuffix)
		if controller.Flush() != nil {
			return
		}
	}
}

// joinStep returns a channel that is closed at the end of the current step, and starts a step if none runs.
func (s *server) joinStep() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stepDone == nil {
		s.stepDone = make(chan struct{})
		go s.step()
	}
	return s.stepDone
}

func (s *server) step() {
	s.stepper.sleep(stepMin + rand.N(stepMax-stepMin))
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.stepDone)
	s.stepDone = nil
}
