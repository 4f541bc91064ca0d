// SPDX-License-Identifier: Apache-2.0

// This file has the options of jobs, tasks, messages and workers, and checks the arguments of a call.

package ringpost

import (
	"cmp"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/nats-io/nats.go"
)

const (
	nameBytesMax       = 255 // of a queue's name, a message key, an attribute, an error code or a list of capabilities
	workerNameBytesMax = 63
	needsMax           = 16
	headerBytesMax     = 60000
	slotsMax           = 65535
	attemptsMax        = 65535
	keepMax            = 366 * 24 * time.Hour
	delayMax           = (1<<32 - 1) * time.Millisecond
	attributePrefix    = "Ringpost-"
	delayAttribute     = "Delay-Ms"
	idAttribute        = "Task-Id"
	// nats.go does not send a header whose name has one of these characters.
	headerDelimiters = `"(),/:;<=>?@[\]{}`
)

// A Header maps names to values, and has the methods Get, Values, Set, Add and Del. Names are case-sensitive,
// except in [Job.HeaderValue].
type Header = nats.Header

// A JobOption configures [Client.Call] or [Client.Stream].
type JobOption interface{ applyToJob(Header) error }

// A PublishOption configures [Client.Publish].
type PublishOption interface{ applyToMessage(Header) error }

// A TaskOption configures [Client.Submit].
type TaskOption interface{ applyToTask(Header) error }

// A ResponseOption is both a [JobOption] and a [TaskOption].
type ResponseOption interface {
	JobOption
	TaskOption
}

// A HeaderOption is a [JobOption], a [TaskOption] and a [PublishOption].
type HeaderOption interface {
	JobOption
	TaskOption
	PublishOption
}

// A WorkOption configures [Client.Work].
type WorkOption func(*worker) error

// A setter adds headers to a request. The attributes of a request travel as headers too.
type setter func(Header) error

func (s setter) applyToJob(h Header) error     { return s(h) }
func (s setter) applyToTask(h Header) error    { return s(h) }
func (s setter) applyToMessage(h Header) error { return s(h) }

// attribute returns an option that sets an attribute, or that fails with err.
func attribute(name, value string, err error) setter {
	return func(h Header) error {
		h.Set(attributePrefix+name, value)
		return err
	}
}

// WithHeader adds a header, which the worker finds in [Job.Header]. The name has the characters of an HTTP header name, and does not
// start with "Ringpost-". The value has no line break.
func WithHeader(name, value string) HeaderOption { return WithHeaders(Header{name: {value}}) }

// WithHeaders adds several headers, such as a [Header] or an http.Header with W3C trace context.
func WithHeaders(headers map[string][]string) HeaderOption {
	return setter(func(h Header) error {
		for name, values := range headers {
			if name == "" || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }) ||
				strings.ContainsAny(name, headerDelimiters) {
				return errorf(CodeInvalidArgument, "header name %q is invalid; use the characters of an HTTP header name", name)
			}
			if strings.EqualFold(name[:min(len(name), len(attributePrefix))], attributePrefix) {
				return errorf(CodeInvalidArgument, "header name %q is reserved; use an option to set an attribute", name)
			}
			for _, value := range values {
				if strings.ContainsAny(value, "\r\n") {
					return errorf(CodeInvalidArgument, "the value of header %s must not contain a line break", name)
				}
				h.Add(name, value)
			}
		}
		return nil
	})
}

// WithPriority sets the priority of a job or a message, from 0 to 9. A higher priority is delivered first.
func WithPriority(priority int) HeaderOption {
	return attribute("Priority", strconv.Itoa(priority), checkRange("the priority", priority, 0, 9))
}

// WithDelay keeps a job or a message in its queue for at least this time, which may be up to 49 days. A negative delay,
// such as [time.Until] gives for the past, is no delay. The deadline of a job includes the delay.
func WithDelay(delay time.Duration) HeaderOption {
	if delay <= 0 {
		return WithHeaders(nil)
	}
	var err error
	if delay > delayMax {
		err = errorf(CodeInvalidArgument, "the delay is %v, but must be at most %v", delay, delayMax)
	}
	return attribute(delayAttribute, strconv.FormatInt((delay-1).Milliseconds()+1, 10), err)
}

// WithGroup puts a job or a message into a message group, such as a tenant. Groups share the workers' time, and each
// group keeps its order. The name has 1 to 255 bytes.
func WithGroup(name string) HeaderOption {
	return attribute("Group", name, checkAttribute("group", name))
}

// WithAffinity prefers the worker that last had this key, such as a conversation, if that worker has a free slot. The key
// has 1 to 255 bytes.
func WithAffinity(key string) HeaderOption {
	return attribute("Affinity", key, checkAttribute("affinity key", key))
}

// WithNeed gives the job only to a worker that has all these capabilities. The job is refused with [CodeNoWorker] if there
// is no such worker, unless [WithWait] is set.
func WithNeed(capabilities ...string) JobOption {
	if len(capabilities) == 0 {
		return WithHeaders(nil)
	}
	err := checkCapabilities(capabilities)
	if err == nil {
		err = checkRange("the number of needed capabilities", len(capabilities), 1, needsMax)
	}
	return attribute("Need", strings.Join(capabilities, ","), err)
}

// WithWait accepts the job even if no worker has the capabilities of [WithNeed], so that a pool can scale from zero.
func WithWait() JobOption { return attribute("Wait", "true", nil) }

// WithFailFast refuses the job with [CodeNoWorker] if the queue has no worker. By default, a job waits until its deadline.
func WithFailFast() JobOption { return attribute("Fail-Fast", "true", nil) }

// WithMaxBytes fails the job with [CodeTooLarge] if a chunk of its response is larger than the limit. For a task, the
// limit applies to the whole result.
func WithMaxBytes(limit int) ResponseOption {
	return attribute("Max-Bytes", strconv.Itoa(limit), checkRange("the size limit", limit, 1, 1<<30))
}

// WithWaitMax fails a job with [CodeOverloaded] if no worker has taken the job within this time, which may be up to 49
// days. Such a job has certainly not run.
func WithWaitMax(limit time.Duration) JobOption {
	var err error
	if limit < time.Millisecond || limit > delayMax {
		err = errorf(CodeInvalidArgument, "the longest wait is %v, but must be from 1ms to %v", limit, delayMax)
	}
	return attribute("Wait-Max-Ms", strconv.FormatInt(limit.Milliseconds(), 10), err)
}

// WithKey sets the message key, which the consumer finds in [Job.Key]. The default is a unique key.
func WithKey(key string) PublishOption {
	return attribute("Key", key, cmp.Or(checkName("message key", key), checkAttribute("message key", key)))
}

// WithID sets the id of a task, which has 1 to 255 bytes and no slash. The default is a random id.
func WithID(id string) TaskOption {
	return attribute(idAttribute, id, cmp.Or(checkName("task id", id), checkAttribute("task id", id)))
}

// WithAttempts sets the number of failed attempts after which a task fails. The default is 12.
func WithAttempts(attempts int) TaskOption {
	return attribute("Attempts", strconv.Itoa(attempts), checkRange("the number of attempts", attempts, 1, attemptsMax))
}

// WithFingerprint stores a number up to 2^63 with a new task, in place of the hash of its data, or with 0 stores none.
// [Client.Submit] then accepts any known id, and the caller can compare the number that [Task.Status] reports.
func WithFingerprint(fingerprint uint64) TaskOption {
	var err error
	if fingerprint > 1<<63 {
		err = errorf(CodeInvalidArgument, "the fingerprint is %d, but must be at most 2^63", fingerprint)
	}
	return attribute("Fingerprint", strconv.FormatUint(fingerprint, 10), err)
}

// WithKeep sets how long the queue keeps a task's outcome and id. The time is from 1 s to 366 days. By default, a
// success is kept for an hour, a failure for up to 30 days, and a cancelled task for a day.
func WithKeep(keep time.Duration) TaskOption {
	var err error
	if keep < time.Second || keep > keepMax {
		err = errorf(CodeInvalidArgument, "the time to keep an outcome is %v, but must be from 1s to 366 days", keep)
	}
	return attribute("Keep-Ms", strconv.FormatInt(keep.Milliseconds(), 10), err)
}

// WithSlots sets how many jobs and messages the worker handles at the same time. The default is 1. The handler of a
// cancelled job keeps its slot until the handler returns. For a number that changes, or that starts at 0, use
// [WithSlotsFrom].
func WithSlots(slots int) WorkOption {
	return func(w *worker) error {
		w.wantedSlots = &Slots{count: slots}
		return checkRange("the number of slots", slots, 1, slotsMax)
	}
}

// WithSlotsFrom replaces [WithSlots] by a number that can change while the worker runs.
func WithSlotsFrom(slots *Slots) WorkOption {
	return func(w *worker) error {
		if slots == nil {
			return errorf(CodeInvalidArgument, "the slots of WithSlotsFrom must not be nil")
		}
		w.wantedSlots = slots
		return nil
	}
}

// WithExitIfStuck ends the process if a handler keeps running for the given time after it has timed out or was cancelled.
// All workers of the process then take no more work, and [os.Exit] is called with status 1 as soon as their other handlers
// have finished, or after the time of [WithExitGrace]. A supervisor can then restart the process.
func WithExitIfStuck(after time.Duration) WorkOption {
	return func(w *worker) error {
		if after <= 0 {
			return errorf(CodeInvalidArgument, "the time of WithExitIfStuck must be positive")
		}
		w.stuckAfter = after
		return nil
	}
}

// WithExitGrace limits the time for which [WithExitIfStuck] waits for the other handlers. The default is 30 seconds.
func WithExitGrace(grace time.Duration) WorkOption {
	return func(w *worker) error {
		if grace < 0 {
			return errorf(CodeInvalidArgument, "the time of WithExitGrace must not be negative")
		}
		w.exitGrace = grace
		return nil
	}
}

// WithAtMostOnce states the default: if this worker crashes, its jobs fail with [CodeWorkerLost], unless their callers
// have used [WithIdempotent]. [Reject] still passes a job on, and tasks and plain messages are still redelivered.
func WithAtMostOnce() WorkOption {
	return func(w *worker) error {
		w.rerunsJobs = false
		return nil
	}
}

// WithoutAtMostOnce lets other workers run this worker's jobs again if it crashes before their first chunks, even if the
// jobs are not idempotent.
func WithoutAtMostOnce() WorkOption {
	return func(w *worker) error {
		w.rerunsJobs = true
		return nil
	}
}

// WithName sets the name by which operators see the worker. The name has 1 to 63 visible ASCII characters and no
// semicolon. The default is HOST:PID.
func WithName(name string) WorkOption {
	return func(w *worker) error {
		if name == "" || len(name) > workerNameBytesMax || strings.ContainsFunc(name, isInvalidInWorkerName) {
			return errorf(CodeInvalidArgument, "worker name %q must have 1 to %d visible ASCII characters and no semicolon",
				name, workerNameBytesMax)
		}
		w.name = name
		return nil
	}
}

func isInvalidInWorkerName(r rune) bool { return r <= ' ' || r > '~' || r == ';' }

// defaultWorkerName returns HOST:PID as a valid name.
func defaultWorkerName() string {
	host, _ := os.Hostname() // Without a host name, the pid still helps.
	host = strings.Map(func(r rune) rune {
		if isInvalidInWorkerName(r) {
			return '_'
		}
		return r
	}, host)
	suffix := ":" + strconv.Itoa(os.Getpid())
	return truncate(host, workerNameBytesMax-len(suffix)) + suffix
}

// WithCapabilities lets the worker run the jobs that need these capabilities.
func WithCapabilities(capabilities ...string) WorkOption {
	return func(w *worker) error {
		w.capabilities = append(w.capabilities, capabilities...)
		return checkCapabilities(w.capabilities)
	}
}

// headerOf checks the arguments of a job, a task or a message, and returns the headers that the options set.
func headerOf[Option any](queue string, options []Option, apply func(Option, Header) error) (Header, error) {
	if err := checkName("queue name", queue); err != nil || len(options) == 0 {
		return nil, err
	}
	header := Header{}
	for _, option := range options {
		if any(option) == nil {
			return nil, errorf(CodeInvalidArgument, "an option must not be nil")
		}
		if err := apply(option, header); err != nil {
			return nil, err
		}
	}
	return header, checkRange("the size of the headers in bytes", headerBytes(header), 0, headerBytesMax)
}

// checkDelay refuses a job whose deadline passes before its delay ends.
func checkDelay(header Header, deadline time.Time) error {
	text := header.Get(attributePrefix + delayAttribute)
	if text == "" || deadline.IsZero() {
		return nil
	}
	delayMs, _ := strconv.ParseInt(text, 10, 64)
	delay, left := time.Duration(delayMs)*time.Millisecond, time.Until(deadline)
	if delay >= left {
		return errorf(CodeInvalidArgument, "the delay is %v, but the context ends in %v; the deadline must include the delay",
			delay, left.Round(time.Millisecond))
	}
	return nil
}

func checkRange(what string, value, low, high int) error {
	if value < low || value > high {
		return errorf(CodeInvalidArgument, "%s is %d, but must be from %d to %d", what, value, low, high)
	}
	return nil
}

func checkName(what, name string) error {
	if name == "" || len(name) > nameBytesMax || strings.ContainsAny(name, "/\x00") || !utf8.ValidString(name) {
		return errorf(CodeInvalidArgument, "%s %q must have 1 to %d bytes of UTF-8, without a slash or a zero byte",
			what, name, nameBytesMax)
	}
	return nil
}

// checkAttribute refuses a text that a header would not carry without a change.
func checkAttribute(what, text string) error {
	if text == "" || len(text) > nameBytesMax || strings.ContainsAny(text, "\r\n\x00") || strings.Trim(text, " \t") != text {
		return errorf(CodeInvalidArgument, "%s %q must have 1 to %d bytes, without a line break, a zero byte or white space at its ends",
			what, text, nameBytesMax)
	}
	return nil
}

func checkCapabilities(capabilities []string) error {
	for _, name := range capabilities {
		if name == "" || !utf8.ValidString(name) ||
			strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == ',' || r == ';' }) {
			return errorf(CodeInvalidArgument, "capability %q must be a word without a comma or a semicolon", name)
		}
	}
	return checkRange("the size of the capabilities in bytes", len(strings.Join(capabilities, ",")), 0, nameBytesMax)
}
