// SPDX-License-Identifier: Apache-2.0

// Job_worker runs jobs, and streams back each word of a job in upper case.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"path"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ringpost/examples/client"
)

// send puts one response chunk. It returns false if the job has ended, for example by cancellation.
func send(etcd *clientv3.Client, key string, chunk map[string]any) bool {
	value, _ := json.Marshal(chunk)
	err := client.Put(etcd, key, string(value))
	if err != nil && status.Code(err) != codes.FailedPrecondition {
		log.Fatal(err)
	}
	return err == nil
}

func run(etcd *clientv3.Client, deliveredKey string, envelope []byte) {
	var job struct {
		ReplyTo string `json:"reply_to"`
		Data    string
	}
	if err := json.Unmarshal(envelope, &job); err != nil {
		log.Fatal(err)
	}
	// Chunks go to the reply queue under the job's message key, the last part of the delivered key.
	key := "/q/" + job.ReplyTo + "/producer/" + path.Base(deliveredKey)
	words := strings.Fields(job.Data)
	for seq, word := range words {
		time.Sleep(100 * time.Millisecond) // the work
		if !send(etcd, key, map[string]any{"v": 1, "seq": seq, "data": strings.ToUpper(word)}) {
			return
		}
	}
	send(etcd, key, map[string]any{"v": 1, "seq": len(words), "final": true}) // also acknowledges the job
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: job_worker ENDPOINTS QUEUE")
	}
	etcd := client.Connect(os.Args[1])
	for response := range etcd.Watch(context.Background(), "/q/"+os.Args[2]+"/consumer/"+client.UUID()) {
		if err := response.Err(); err != nil {
			log.Fatal(err)
		}
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypePut { // a DELETE event withdraws a job
				run(etcd, string(event.Kv.Key), event.Kv.Value)
			}
		}
	}
}
