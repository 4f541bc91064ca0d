// SPDX-License-Identifier: Apache-2.0

// This file has the closed loop of `tools/bench interfaces`, and its handler.

package main

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

var (
	window = flag.Int("window", 1, "echo: the requests in flight")
	size   = flag.Int("size", 64, "echo: the bytes of a request")
	chunks = flag.Int("chunks", 1, "echo: how often the response repeats the request")
	isTask = flag.Bool("task", false, "echo: submit each request as a task, and fetch its result")
)

// echo serves POST /echo?chunks=N, and writes the request's body N times.
func echo(w http.ResponseWriter, r *http.Request) {
	count, err := strconv.Atoi(r.URL.Query().Get("chunks"))
	check(err)
	body := make([]byte, r.ContentLength)
	_, err = io.ReadFull(r.Body, body)
	check(err)
	// The client checks the response, so the errors need no check here.
	if count == 1 {
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = w.Write(body)
		return
	}
	for range count {
		_, _ = w.Write(body)
		_ = http.NewResponseController(w).Flush()
	}
}

// exchange makes one request, and replaces the content of `received` by the response's body.
func exchange(method, url, preference string, body []byte, status int, received *bytes.Buffer) *http.Response {
	request, err := http.NewRequest(method, url, bytes.NewReader(body))
	check(err)
	if preference != "" {
		request.Header.Set("Prefer", preference)
	}
	response, err := client.Do(request)
	check(err)
	defer response.Body.Close()
	received.Reset()
	_, err = received.ReadFrom(response.Body)
	check(err)
	if response.StatusCode != status {
		log.Fatalf("%s has the status %d: %s", url, response.StatusCode, received)
	}
	return response
}

// runEchoes keeps -window requests in flight.
func runEchoes(front string) figures {
	url := fmt.Sprintf("%s/echo?chunks=%d", front, *chunks)
	body := bytes.Repeat([]byte("x"), *size)
	expected := bytes.Repeat(body, *chunks)
	var completed atomic.Int64
	var callers sync.WaitGroup
	start := time.Now()
	for range *window {
		callers.Go(func() {
			for received := new(bytes.Buffer); time.Since(start) < *duration; completed.Add(1) {
				if *isTask {
					result, err := exchange("POST", url, "respond-async", body, http.StatusAccepted, received).Location()
					check(err)
					exchange("GET", result.String(), "wait=60", nil, http.StatusOK, received)
				} else {
					exchange("POST", url, "", body, http.StatusOK, received)
				}
				if !bytes.Equal(received.Bytes(), expected) {
					log.Fatalf("a response of %s differs from its request", url)
				}
			}
		})
	}
	callers.Wait()
	return figures{"jobs": float64(completed.Load())}
}
