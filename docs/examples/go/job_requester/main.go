// SPDX-License-Identifier: Apache-2.0

// Job_requester submits a job and prints its response chunks.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ringpost/examples/client"
)

const ttl = time.Minute

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: job_requester ENDPOINTS QUEUE TEXT")
	}
	// The timer ends the program if no node is left to report the deadline.
	time.AfterFunc(ttl+10*time.Second, func() { log.Fatal("the job timed out") })
	etcd, queue, text := client.Connect(os.Args[1]), os.Args[2], os.Args[3]
	defer etcd.Close()

	// Watch returns when the node has confirmed the watch.
	replyQueue := "replies-" + client.UUID()
	replies := etcd.Watch(context.Background(), "/q/"+replyQueue+"/consumer/"+client.UUID())

	job, _ := json.Marshal(map[string]any{"v": 1, "ttl_ms": ttl.Milliseconds(), "reply_to": replyQueue, "data": text})
	err := client.Put(etcd, "/q/"+queue+"/producer/"+client.UUID(), string(job))
	if err != nil && status.Code(err) != codes.AlreadyExists { // an earlier attempt has succeeded
		log.Fatal(err)
	}

	expected := 0
	for response := range replies {
		if err := response.Err(); err != nil {
			log.Fatal(err)
		}
		for _, event := range response.Events { // chunks need no ack
			if event.Type != clientv3.EventTypePut {
				continue
			}
			var chunk struct {
				Seq   int
				Data  string
				Final bool
				Error *struct{ Code, Reason string }
			}
			switch err := json.Unmarshal(event.Kv.Value, &chunk); {
			case err != nil:
				log.Fatal(err)
			case chunk.Error != nil:
				log.Fatalf("the job failed: %s: %s", chunk.Error.Code, chunk.Error.Reason)
			case chunk.Seq < expected: // a failover has repeated this chunk
			case chunk.Seq > expected:
				log.Fatalf("chunk %d was lost", expected)
			case chunk.Final:
				return
			default:
				fmt.Println(chunk.Data)
				expected++
			}
		}
	}
	log.Fatal("the watch ended before the job")
}
