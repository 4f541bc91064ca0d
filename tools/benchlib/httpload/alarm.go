// SPDX-License-Identifier: Apache-2.0

// This file has precise sleeps. Go's timers can be a millisecond late, which would lengthen the service times, and would
// bunch the arrivals.

package main

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

const clockMonotonic = 1

// An alarm is a timerfd. One goroutine at a time uses an alarm.
type alarm struct {
	fd   uintptr
	file *os.File
}

func newAlarm() alarm {
	fd, _, errno := syscall.RawSyscall(syscall.SYS_TIMERFD_CREATE, clockMonotonic, syscall.O_NONBLOCK, 0)
	if errno != 0 {
		check(errno)
	}
	return alarm{fd, os.NewFile(fd, "timerfd")}
}

func (a alarm) sleep(pause time.Duration) {
	if pause <= 0 {
		return
	}
	setting := struct{ interval, first syscall.Timespec }{first: syscall.NsecToTimespec(pause.Nanoseconds())}
	_, _, errno := syscall.RawSyscall6(syscall.SYS_TIMERFD_SETTIME, a.fd, 0, uintptr(unsafe.Pointer(&setting)), 0, 0, 0)
	if errno != 0 {
		check(errno)
	}
	var expirations [8]byte
	_, err := a.file.Read(expirations[:])
	check(err)
}
