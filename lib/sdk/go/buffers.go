// SPDX-License-Identifier: Apache-2.0

// This file has the buffers in which a worker keeps chunks until the node has confirmed them.

package ringpost

import (
	"bytes"
	"slices"
	"sync"
	"time"
)

const (
	// spareBytesMax is how much memory the spare buffers keep for reuse. Every spareTime, all but idleBytesMax is dropped.
	spareBytesMax = 64 << 20
	spareTime     = time.Second
)

// A chunkBuffer belongs to one job. Messages in the outbox may refer to the buffer's bytes, and can outlive the job.
type chunkBuffer struct {
	bytes.Buffer
	users int // the job and those messages
}

// spareBuffers keeps unused buffers for later jobs, because a new buffer costs more than the copy that fills it. A sync.Pool
// would lose its buffers all the time, because large jobs cause frequent garbage collections.
type spareBuffers struct {
	mu        sync.Locker // Client.mu, which the callers of the methods have locked
	buffers   []*chunkBuffer
	bytes     int
	isTrimDue bool
}

// get returns an empty buffer, whose only user is the caller.
func (s *spareBuffers) get() *chunkBuffer {
	if len(s.buffers) == 0 {
		return &chunkBuffer{users: 1}
	}
	b := s.pop()
	b.users = 1
	return b
}

func (s *spareBuffers) pop() *chunkBuffer {
	last := len(s.buffers) - 1
	b := s.buffers[last]
	s.buffers, s.bytes = slices.Delete(s.buffers, last, last+1), s.bytes-b.Cap()
	return b
}

// put ends one use of a buffer, which may be nil.
func (s *spareBuffers) put(b *chunkBuffer) {
	if b == nil {
		return
	}
	b.users--
	if b.users > 0 || s.bytes+b.Cap() > spareBytesMax {
		return
	}
	b.Reset()
	s.buffers, s.bytes = append(s.buffers, b), s.bytes+b.Cap()
	if s.bytes > idleBytesMax && !s.isTrimDue {
		s.isTrimDue = true
		time.AfterFunc(spareTime, s.trim)
	}
}

// trim runs on a timer's goroutine.
func (s *spareBuffers) trim() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isTrimDue = false
	for s.bytes > idleBytesMax {
		s.pop()
	}
}
