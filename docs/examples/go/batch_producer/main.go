// SPDX-License-Identifier: Apache-2.0

// Batch_producer enqueues each line of standard input as a message, with several puts in one txn.
package main

import (
	"bufio"
	"log"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"

	"ringpost/examples/client"
)

const batchSize = 64 // at most the node's max_txn_ops

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: batch_producer ENDPOINTS QUEUE")
	}
	etcd := client.Connect(os.Args[1])
	defer etcd.Close()

	puts := make(chan clientv3.Op, batchSize)
	go func() {
		lines := bufio.NewScanner(os.Stdin)
		for lines.Scan() {
			puts <- clientv3.OpPut("/q/"+os.Args[2]+"/producer/"+client.UUID(), lines.Text())
		}
		if err := lines.Err(); err != nil {
			log.Fatal(err)
		}
		close(puts)
	}()

	// A batch takes the lines that arrived during the previous txn, so no line waits for a timer.
	for first := range puts {
		batch := []clientv3.Op{first}
		for len(batch) < batchSize && len(puts) > 0 {
			batch = append(batch, <-puts)
		}
		if err := client.Batch(etcd, batch); err != nil {
			log.Fatal(err)
		}
	}
}
