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

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ringpost/examples/client"
)

// A sender puts the response chunks of one job. Only the node where the worker watches accepts
// them, and the etcd client does not reveal that node. The sender therefore tries each in turn.
type sender struct {
	nodes   []pb.KVClient
	current int
}

// send puts one chunk. It gives up when ctx ends, which means that the job has ended.
func (s *sender) send(ctx context.Context, key string, chunk map[string]any) {
	value, _ := json.Marshal(chunk)
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, client.Timeout)
		_, err := s.nodes[s.current].Put(attempt, &pb.PutRequest{Key: []byte(key), Value: value})
		cancel()
		if err == nil || ctx.Err() != nil {
			return
		}
		if !client.Retryable(err) && status.Code(err) != codes.FailedPrecondition {
			log.Fatal(err)
		}
		s.current = (s.current + 1) % len(s.nodes)
		time.Sleep(client.RetryDelay)
	}
}

func run(ctx context.Context, out sender, deliveredKey string, envelope []byte) {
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
		if ctx.Err() != nil {
			return
		}
		time.Sleep(100 * time.Millisecond) // the work
		out.send(ctx, key, map[string]any{"v": 1, "seq": seq, "data": strings.ToUpper(word)})
	}
	out.send(ctx, key, map[string]any{"v": 1, "seq": len(words), "final": true}) // also acknowledges the job
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: job_worker ENDPOINTS QUEUE")
	}
	etcd := client.Connect(os.Args[1])
	var nodes []pb.KVClient
	for _, endpoint := range etcd.Endpoints() {
		nodes = append(nodes, pb.NewKVClient(client.Connect(endpoint).ActiveConnection()))
	}

	stop := func() {}
	for response := range etcd.Watch(context.Background(), "/q/"+os.Args[2]+"/consumer/"+client.UUID()) {
		if err := response.Err(); err != nil {
			log.Fatal(err)
		}
		for _, event := range response.Events {
			// A worker gets one job at a time, so any event means that the previous job has
			// ended. A DELETE event reports a cancellation or a missed deadline.
			stop()
			if event.Type == clientv3.EventTypePut {
				ctx, cancel := context.WithCancel(context.Background())
				stop = cancel
				go run(ctx, sender{nodes: nodes}, string(event.Kv.Key), event.Kv.Value)
			}
		}
	}
	stop()
}
