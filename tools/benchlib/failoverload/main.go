// SPDX-License-Identifier: Apache-2.0

// Failoverload has the loads of `tools/bench failover`. Its arguments are the URLs of the servers. It prints an empty line
// when the fault is due, and its figures as JSON when all jobs have ended.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"
)

const queue = "bench"

var (
	load     = flag.String("load", "streams", "streams, pool or fleet")
	library  = flag.String("library", "ringpost", "ringpost, or nats for the load streams")
	duration = flag.Duration("duration", 10*time.Second, "the time before the fault")
)

func check(what string, err error) {
	if err != nil {
		log.Fatalf("cannot %s: %v", what, err)
	}
}

func requestFault() { fmt.Println() }

func main() {
	flag.Parse()
	// Each client of the SDK would warn of each outage.
	slog.SetLogLoggerLevel(slog.LevelError)
	run := map[string]func() map[string]float64{"streams": runStreams, "pool": runPool, "fleet": runFleet}[*load]
	check("print the figures", json.NewEncoder(os.Stdout).Encode(run()))
}
