// SPDX-License-Identifier: Apache-2.0

// This file describes the stack of a handler that has panicked, for the requester of its job or the reader of its task.

package ringpost

import (
	"fmt"
	"path"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
)

// These are the limits of a node.
const (
	frameBytesMax     = 160
	tracebackBytesMax = 4096
)

const stackFramesMax = 64

// abortedStack returns the innermost frame of the application's own code, and all frames of a handler with the innermost
// last. Only reportAbort may call it. Unlike the text of debug.Stack, the result has no values of arguments.
func abortedStack() (last, traceback string) {
	const ownFrames = 4 // runtime.Callers, this function, reportAbort and the deferred function
	counters := make([]uintptr, stackFramesMax)
	frames := runtime.CallersFrames(counters[:runtime.Callers(ownFrames, counters)])
	var lines []string
	hasOwnFrame := false
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if strings.HasPrefix(frame.Function, "runtime.") || strings.HasPrefix(frame.Function, "internal/runtime/") {
			continue
		}
		if isOwn := isOfApplication(frame); last == "" || isOwn && !hasOwnFrame {
			hasOwnFrame = isOwn
			last = fmt.Sprintf("%s:%d in %s", path.Base(frame.File), frame.Line, path.Base(frame.Function))
		}
		lines = append(lines, fmt.Sprintf("%s\n\t%s:%d", frame.Function, frame.File, frame.Line))
	}
	slices.Reverse(lines)
	return last, strings.Join(lines, "\n")
}

// mainModule returns the path of the program's own module, which may be empty.
var mainModule = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Main.Path
	}
	return ""
})

// isOfApplication reports whether a frame is in the package main or in the program's own module.
func isOfApplication(frame runtime.Frame) bool {
	rest, isInModule := strings.CutPrefix(frame.Function, mainModule())
	if isInModule && mainModule() != "" && strings.IndexAny(rest, "/._") == 0 {
		return true
	}
	return strings.HasPrefix(frame.Function, "main.")
}

// origin returns what follows the reason of an error in a worker's report.
func (e *JobError) origin() string {
	if e.Traceback == "" {
		return ""
	}
	end := e.Traceback[max(0, len(e.Traceback)-tracebackBytesMax):]
	return "\x00" + truncate(e.Frame, frameBytesMax) + "\x00" + strings.ToValidUTF8(end, "")
}

// reportedError decodes the payload of the event `error`.
func reportedError(payload string) *JobError {
	code, texts, _ := strings.Cut(payload, "\n")
	reason, origin, _ := strings.Cut(texts, "\x00")
	err := clientError(code, reason)
	err.Frame, err.Traceback, _ = strings.Cut(origin, "\x00")
	return err
}
