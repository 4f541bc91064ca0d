// SPDX-License-Identifier: Apache-2.0

// Producer enqueues each line of standard input as a message.
package main

import (
	"bufio"
	"log"
	"os"

	"ringpost/examples/client"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: producer ENDPOINTS QUEUE")
	}
	etcd, queue := client.Connect(os.Args[1]), os.Args[2]
	defer etcd.Close()

	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		// A retry can enqueue the message twice. With a unique message key, the dedup_s
		// policy prevents that.
		if err := client.Put(etcd, "/q/"+queue+"/producer/"+client.UUID(), lines.Text()); err != nil {
			log.Fatal(err)
		}
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}
