// SPDX-License-Identifier: Apache-2.0

// Batch_worker prints the messages of a queue, and acknowledges several messages in one txn.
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

// acknowledge sends the acks as one batch. If another consumer has one of the messages now, the
// whole batch fails with FailedPrecondition, and the function sends each ack separately.
func acknowledge(etcd *clientv3.Client, acks []clientv3.Op) {
	err := client.Batch(etcd, acks)
	if err != nil && status.Code(err) != codes.FailedPrecondition {
		log.Fatal(err)
	}
	if err != nil && len(acks) > 1 {
		for i := range acks {
			acknowledge(etcd, acks[i:i+1])
		}
	}
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: batch_worker ENDPOINTS QUEUE")
	}
	etcd := client.Connect(os.Args[1])
	key := "/q/" + os.Args[2] + "/consumer/" + client.UUID()
	// The prefetch limits the size of a batch, which must not exceed the node's max_txn_ops.
	if err := client.Put(etcd, key, ";prefetch=64"); err != nil {
		log.Fatal(err)
	}

	for response := range etcd.Watch(context.Background(), key) {
		if err := response.Err(); err != nil {
			log.Fatal(err)
		}
		var acks []clientv3.Op
		for _, event := range response.Events { // one response carries all deliveries that are ready
			if event.Type == clientv3.EventTypePut {
				fmt.Println(string(event.Kv.Value)) // the work, which must be idempotent
				acks = append(acks, clientv3.OpDelete(string(event.Kv.Key)))
			}
		}
		if len(acks) > 0 {
			acknowledge(etcd, acks)
		}
	}
}
