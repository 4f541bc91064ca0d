// SPDX-License-Identifier: Apache-2.0

// A job requester and a worker for ../test_jobs.py, with clientv3.
// `run` submits LINE and prints the response chunks. `work` runs COUNT jobs, and responds with each
// word in upper case.
//
//	job run|work HOST:PORT QUEUE LINE|COUNT
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var act, address, queue, what = os.Args[1], os.Args[2], os.Args[3], os.Args[4]

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// message is the JSON value of a job's envelope or of a response chunk.
type message struct {
	V       int     `json:"v"`
	TtlMs   int     `json:"ttl_ms,omitempty"`
	ReplyTo string  `json:"reply_to,omitempty"`
	Data    *string `json:"data,omitempty"`
	Final   bool    `json:"final,omitempty"`
	Error   *struct{ Code, Reason string }
}

func etcd() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}})
	check(err)
	return client
}

func put(client *clientv3.Client, key string, m message) {
	value, err := json.Marshal(m)
	check(err)
	_, err = client.Put(context.Background(), key, string(value))
	check(err)
}

func uuid() string {
	text, err := os.ReadFile("/proc/sys/kernel/random/uuid")
	check(err)
	return strings.TrimSpace(string(text))
}

// consume watches a queue. It calls ready once the watch exists, and take for each message until take returns true.
func consume(client *clientv3.Client, queue string, ready func(), take func(key string, m message) bool) {
	ctx := clientv3.WithRequireLeader(context.Background())
	events := client.Watch(ctx, "/q/"+queue+"/consumer/"+uuid(), clientv3.WithCreatedNotify())
	for answer := range events {
		check(answer.Err())
		if answer.Created {
			ready()
		}
		for _, event := range answer.Events {
			if event.Type != clientv3.EventTypePut {
				continue // a DELETE event withdraws the job
			}
			var m message
			check(json.Unmarshal(event.Kv.Value, &m))
			if take(string(event.Kv.Key), m) {
				return
			}
		}
	}
}

func run() {
	client, reply := etcd(), "reply-"+uuid()
	job := message{V: 1, TtlMs: 20000, ReplyTo: reply, Data: &what}
	consume(client, reply, func() { put(client, "/q/"+queue+"/producer/"+uuid(), job) },
		func(_ string, m message) bool {
			if m.Error != nil {
				log.Fatalf("%s: %s", m.Error.Code, m.Error.Reason)
			}
			if m.Data != nil {
				fmt.Println(*m.Data)
			}
			return m.Final
		})
}

func work(count int) {
	client := etcd()
	consume(client, queue, func() {}, func(key string, m message) bool {
		answer := "/q/" + m.ReplyTo + "/producer/" + key[strings.LastIndex(key, "/")+1:]
		for _, word := range strings.Fields(*m.Data) {
			upper := strings.ToUpper(word)
			put(client, answer, message{V: 1, Data: &upper})
		}
		put(client, answer, message{V: 1, Final: true})
		count--
		return count == 0
	})
}

func main() {
	if act == "run" {
		run()
		return
	}
	count, err := strconv.Atoi(what)
	check(err)
	work(count)
}
