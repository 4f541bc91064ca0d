// SPDX-License-Identifier: Apache-2.0

// Worker prints and acknowledges each message of a queue.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ringpost/examples/client"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: worker ENDPOINTS QUEUE")
	}
	etcd := client.Connect(os.Args[1])
	key := "/q/" + os.Args[2] + "/consumer/" + client.UUID()
	if err := client.Put(etcd, key, ";prefetch=1"); err != nil { // take one message at a time
		log.Fatal(err)
	}

	// When the node drains or fails, the etcd client resumes this watch at another endpoint.
	for response := range etcd.Watch(context.Background(), key) {
		if err := response.Err(); err != nil {
			log.Fatal(err)
		}
		for _, event := range response.Events {
			if event.Type != clientv3.EventTypePut {
				continue // a DELETE event withdraws a delivery
			}
			fmt.Println(string(event.Kv.Value)) // the work, which must be idempotent

			// Acknowledge only after the work is done. FailedPrecondition means that
			// another consumer has the message now.
			err := client.Delete(etcd, string(event.Kv.Key))
			if err != nil && status.Code(err) != codes.FailedPrecondition {
				log.Fatal(err)
			}
		}
	}
}
