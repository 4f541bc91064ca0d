// SPDX-License-Identifier: Apache-2.0

// This file gives Go's scheduler only as many threads as the load needs.
//
// Whenever one goroutine wakes another, the scheduler also wakes a spare thread, which mostly finds nothing to do. A
// request passes several goroutines, so spare threads would cost more than a quarter of its CPU time.

package main

import (
	"runtime"
	"syscall"
	"time"

	"ringpost/internal/tick"
)

const (
	threadsInterval = time.Second
	// threadsPerBusyCPU leaves headroom, and lets a saturated process double its threads in each interval.
	threadsPerBusyCPU = 2
)

// fitThreads runs for as long as the process lives. The limit is Go's default, or the variable GOMAXPROCS.
func fitThreads() {
	limit := runtime.GOMAXPROCS(1)
	usedBefore := cpuTime()
	for range tick.Every(threadsInterval) {
		used := cpuTime()
		runtime.GOMAXPROCS(threadsFor(used-usedBefore, limit))
		usedBefore = used
	}
}

// threadsFor returns the number of threads for a process that has used some CPU time in one interval.
func threadsFor(used time.Duration, limit int) int {
	return min(1+int(threadsPerBusyCPU*used/threadsInterval), limit)
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // The call fails only for invalid arguments.
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
