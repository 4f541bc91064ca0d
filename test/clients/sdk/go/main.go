// SPDX-License-Identifier: Apache-2.0

// Command driver is the Go SDK's worker and requester in the conformance and restart tests. The harness in the parent
// folder defines the driver's arguments, input and output.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"ringpost"
)

var (
	workerName = os.Getenv("RP_NAME")
	slots      ringpost.Slots
)

func check(err error) {
	if err != nil {
		fmt.Println("fatal", err)
		os.Exit(1)
	}
}

func number(text string) int {
	n, err := strconv.Atoi(text)
	check(err)
	return n
}

func list(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' })
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func awaitFile(ctx context.Context, path string) error {
	for {
		if _, err := os.Stat(path); err == nil {
			return nil
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

func describe(header ringpost.Header) string {
	var pairs []string
	for name, values := range header {
		for _, value := range values {
			pairs = append(pairs, name+":"+value)
		}
	}
	if pairs == nil {
		return "-"
	}
	slices.Sort(pairs)
	return strings.Join(pairs, ",")
}

// handle runs the steps in the first line of a job.
func handle(ctx context.Context, job *ringpost.Job) ([]byte, error) {
	line, _, _ := bytes.Cut(job.Data, []byte("\n"))
	words := strings.Fields(string(line))
	if len(words) == 0 {
		words = []string{"-", "echo"}
	}
	name := words[0]
	var left time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		left = time.Until(deadline)
	}
	fmt.Println("start", name, job.Attempt, left.Milliseconds(), len(job.Data), crc32.ChecksumIEEE(job.Data), describe(job.Header))

	var response []byte
	sent := 0
	for _, step := range words[1:] {
		verb, argument, _ := strings.Cut(step, ":")
		var err error
		switch verb {
		case "chunks":
			sent, err = sendChunks(ctx, job, name, sent, strings.Split(argument, ":"))
		case "echo":
			response = job.Data
		case "await":
			err = awaitFile(ctx, argument)
		case "hang":
			err = awaitFile(context.Background(), argument)
		case "slots":
			check(slots.Set(number(argument)))
		case "about":
			fmt.Println("about", name, job.ID, job.Waited.Milliseconds())
		case "fault":
			job.MarkFault()
		case "reject":
			if argument == workerName {
				return nil, ringpost.Reject("not-here")
			}
		case "fail":
			code, reason, _ := strings.Cut(argument, ":")
			return nil, &ringpost.JobError{Code: code, Reason: reason}
		case "raise":
			return nil, errors.New(argument)
		case "flaky":
			if job.Attempt <= number(argument) {
				return nil, errors.New("flaky")
			}
		}
		if err != nil {
			fmt.Println("cancelled", name)
			return nil, err
		}
	}
	fmt.Println("end", name)
	return response, nil
}

// sendChunks continues the job's chunks at the number `first`, and returns the next number.
func sendChunks(ctx context.Context, job *ringpost.Job, name string, first int, arguments []string) (int, error) {
	count, size, pause := number(arguments[0]), number(arguments[1]), time.Duration(number(arguments[2]))*time.Millisecond
	for i := first; i < first+count; i++ {
		if err := job.Send(bytes.Repeat(fmt.Appendf(nil, "%d ", i), size/2+1)[:size]); err != nil {
			return 0, err
		}
		if size >= 4096 {
			fmt.Println("sent", name, i)
		}
		if pause > 0 {
			if err := sleep(ctx, pause); err != nil {
				return 0, err
			}
		}
	}
	return first + count, nil
}

// An operation is one line of the requester's input.
type operation struct {
	verb, name, queue string
	data              []byte
	timeout           time.Duration
	header            ringpost.Header
	options           []ringpost.JobOption
	leave             int
	stall             string
}

func parse(words []string) operation {
	o := operation{verb: words[0], name: words[1], queue: words[2], header: ringpost.Header{}}
	settings, steps := words[3:], []string(nil)
	if i := slices.Index(words, "--"); i >= 0 {
		settings, steps = words[3:i], words[i+1:]
	}
	o.data = []byte(strings.Join(append([]string{o.name}, steps...), " ") + "\n")
	for _, setting := range settings {
		switch key, value, _ := strings.Cut(setting, "="); key {
		case "size":
			size := number(value)
			for len(o.data) < size {
				o.data = append(o.data, byte(len(o.data)%251))
			}
			if size == 0 {
				o.data = nil
			}
		case "timeout":
			o.timeout = time.Duration(number(value)) * time.Millisecond
		case "priority":
			o.options = append(o.options, ringpost.WithPriority(number(value)))
		case "need":
			o.options = append(o.options, ringpost.WithNeed(list(value)...))
		case "wait":
			o.options = append(o.options, ringpost.WithWait())
		case "idempotent":
			o.options = append(o.options, ringpost.WithIdempotent())
		case "group":
			o.options = append(o.options, ringpost.WithGroup(value))
		case "fail_fast":
			o.options = append(o.options, ringpost.WithFailFast())
		case "header":
			name, value, _ := strings.Cut(value, ":")
			o.header.Add(name, value)
		case "leave":
			o.leave = number(value)
		case "stall":
			o.stall = value
		}
	}
	o.options = append(o.options, ringpost.WithHeaders(o.header))
	return o
}

var errLeft = errors.New("the requester has left the loop")

func (o operation) run(ctx context.Context, client *ringpost.Client) error {
	if o.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.timeout)
		defer cancel()
	}
	report := func(chunk []byte) { fmt.Println("chunk", o.name, len(chunk), crc32.ChecksumIEEE(chunk)) }
	switch o.verb {
	case "publish":
		return client.Publish(ctx, o.queue, o.data, ringpost.WithHeaders(o.header))
	case "task":
		task, err := client.Submit(ctx, o.queue, o.data)
		if err != nil {
			return err
		}
		result, err := task.Result(ctx)
		if err == nil {
			report(result)
		}
		return err
	case "call":
		response, err := client.Call(ctx, o.queue, o.data, o.options...)
		if err == nil {
			report(response)
		}
		return err
	}
	count := 0
	for chunk, err := range client.Stream(ctx, o.queue, o.data, o.options...) {
		if err != nil {
			return err
		}
		report(chunk)
		if count++; count == o.leave {
			return errLeft
		}
		if count == 1 && o.stall != "" {
			_ = awaitFile(ctx, o.stall) // The iterator reports the end of the context.
		}
	}
	return nil
}

func request(client *ringpost.Client) {
	cancels := map[string]context.CancelFunc{}
	var running sync.WaitGroup
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		if words[0] == "cancel" {
			cancels[words[1]]()
			continue
		}
		o := parse(words)
		ctx, cancel := context.WithCancel(context.Background())
		cancels[o.name] = cancel
		running.Go(func() {
			err := o.run(ctx, client)
			if err == nil {
				fmt.Println("done", o.name)
			} else if err == errLeft || ctx.Err() != nil {
				fmt.Println("left", o.name)
			} else {
				fmt.Println("error", o.name, err.(*ringpost.JobError).Code, err.(*ringpost.JobError).Reason)
			}
		})
	}
	check(client.Close())
	running.Wait()
}

func dial(servers string, options []ringpost.ConnectOption) (*ringpost.Client, error) {
	if os.Getenv("RP_WAIT") != "" {
		return ringpost.ConnectWhenReady(context.Background(), servers, options...)
	}
	return ringpost.Connect(servers, options...)
}

func main() {
	var options []ringpost.ConnectOption
	if user := os.Getenv("RP_USER"); user != "" {
		options = append(options, ringpost.WithLogin(user, os.Getenv("RP_PASSWORD")))
	}
	if authority := os.Getenv("RP_CA"); authority != "" {
		options = append(options, ringpost.WithTLS(tlsConfig(authority, os.Getenv("RP_CERT"), os.Getenv("RP_KEY"))))
	}
	if path := os.Getenv("RP_TOKEN_FILE"); path != "" {
		options = append(options, ringpost.WithTokenFunc(func(context.Context) (string, error) {
			token, err := os.ReadFile(path)
			return string(token), err
		}))
	}
	client, err := dial(os.Args[2], options)
	check(err)
	defer client.Close()
	if os.Args[1] == "limits" {
		serveLimits(client)
		return
	}
	if os.Args[1] == "request" {
		fmt.Println("ready")
		request(client)
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	check(slots.Set(number(os.Args[4])))
	addSlotOnSignal()
	interrupted, release := signal.NotifyContext(context.Background(), syscall.SIGUSR2)
	defer release()
	context.AfterFunc(interrupted, func() { client.Close() })
	settings := []ringpost.WorkOption{ringpost.WithSlotsFrom(&slots), ringpost.WithCapabilities(list(os.Args[5])...)}
	if workerName != "" {
		settings = append(settings, ringpost.WithName(workerName))
	}
	fmt.Println("ready")
	check(client.Work(ctx, os.Args[3], handle, settings...))
}

func addSlotOnSignal() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	go func() {
		for range signals {
			check(slots.Set(slots.Count() + 1))
		}
	}()
}

func tlsConfig(authority, certificate, key string) *tls.Config {
	pem, err := os.ReadFile(authority)
	check(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(pem)
	if certificate != "" {
		pair, err := tls.LoadX509KeyPair(certificate, key)
		check(err)
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}
