// SPDX-License-Identifier: Apache-2.0

// This file has the options and the life cycle of the command `serve`.

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/pflag"
)

const (
	headerBytesMax = 32 << 10
	// headerTimeout also limits a TLS handshake, and the body of a request that is refused.
	headerTimeout     = 10 * time.Second
	clientIdleTimeout = 2 * time.Minute

	// relayTimeout is the default deadline of a request to an HTTP server. OpenAI's clients wait as long.
	relayTimeout = 10 * time.Minute
	waitLimit    = 24 * time.Hour
	memoryMiBMin = 16
	memoryMiBMax = 1 << 20
	nameBytesMax = 255
)

type serveCommand struct {
	listen            string
	queues, models    []string
	idempotent        []string
	paths             []string
	modelsFile        string
	keysFile          string
	certFile, keyFile string
	origins, hosts    []string
	timeout, waitMax  time.Duration
	memoryMiB         int64
	hasAccessLog      bool
	monitor           monitor
	cluster           clusterOptions

	door frontDoor
}

func (*serveCommand) synopsis() string {
	return `Usage: ringpost-http serve [--queue QUEUE]... [--model MODEL[=QUEUE]]... [--models FILE] [OPTION...]

Accepts HTTP requests, and submits them as jobs. Any number of these front doors can run.

  /q/QUEUE/PATH      reaches an HTTP server behind 'ringpost-http work QUEUE'
  POST /jobs/QUEUE   runs a plain job on an SDK worker
  /v1/... (--path)   reaches a model server, in the queue of the request's model
  /healthz, /readyz  tell whether this process lives, and whether it reaches a node

With 'Prefer: respond-async', a request becomes a task, and gets a URL under /tasks/ at once.
`
}

func (c *serveCommand) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&c.listen, "listen", "localhost:8000", "the `ADDRESS` for clients; :8000 means all interfaces")
	flags.StringArrayVar(&c.queues, "queue", nil, "serve this `QUEUE` under /q/ and /jobs/; can be repeated")
	flags.StringArrayVar(&c.models, "model", nil,
		"serve this `MODEL` from the queue of the same name, or as MODEL=QUEUE; can be repeated")
	flags.StringVar(&c.modelsFile, "models", "", "serve the models in this `FILE` too, which is reloaded when it changes")
	flags.StringArrayVar(&c.idempotent, "idempotent", nil,
		"send a request again if a node loses it before its response, or if it is a task and misses its deadline, "+
			"for the --queue or --model with this `NAME`; can be repeated")
	flags.StringArrayVar(&c.paths, "path", nil, "route only this `PATH` or /PREFIX/* by model; can be repeated; "+
		"'default' stands for the default list, which has the inference paths of OpenAI, vLLM, llama.cpp and Ollama")
	flags.StringVar(&c.keysFile, "keys", "", "require an API key from this `FILE`, which is reloaded when it changes")
	flags.StringVar(&c.certFile, "tls-cert", "", "serve HTTPS with the certificate in this `FILE`, which is reloaded too")
	flags.StringVar(&c.keyFile, "tls-key", "", "the `FILE` with the private key of --tls-cert")
	flags.StringArrayVar(&c.origins, "origin", nil,
		"let the web pages of this `ORIGIN` send requests, such as https://app.example.com; can be repeated")
	flags.StringArrayVar(&c.hosts, "host", nil,
		"a DNS `NAME` of this front door; other names are then refused at every address, against DNS rebinding; can be repeated")
	flags.DurationVar(&c.timeout, "timeout", 0,
		"the longest `TIME` for a request with its response (default 10m, and the queue's job_ttl_ms under /jobs/)")
	flags.DurationVar(&c.waitMax, "wait", 0, "the longest `TIME` that a request waits for a slot of an HTTP server (default: until its deadline)")
	flags.Int64Var(&c.memoryMiB, "memory-mib", 1024, "the `MiB` for requests, each of which takes 64 KiB and its body")
	flags.BoolVar(&c.hasAccessLog, "access-log", true, "write a line of JSON for each request to standard output")
	c.monitor.addFlags(flags)
	c.cluster.addFlags(flags)
}

func (c *serveCommand) check(arguments []string) error {
	hasModels := len(c.models) > 0 || c.modelsFile != ""
	switch {
	case len(arguments) > 0:
		return fmt.Errorf("serve takes no argument; if %[1]q is a queue, write --queue %[1]s; --access-log takes only =true or =false",
			arguments[0])
	case len(c.queues) == 0 && !hasModels:
		return errors.New("serve needs at least one --queue or --model, or --models")
	case len(c.paths) > 0 && !hasModels:
		return errors.New("--path needs --model or --models; --queue opens every path of its servers")
	case (c.certFile == "") != (c.keyFile == ""):
		return errors.New("--tls-cert and --tls-key need each other")
	case c.timeout < 0:
		return fmt.Errorf("--timeout is %v, but must be positive", c.timeout)
	case c.waitMax != 0 && c.waitMax < time.Millisecond, c.waitMax > waitLimit:
		return fmt.Errorf("--wait is %v, but must be from 1ms to %v", c.waitMax, waitLimit)
	case c.memoryMiB < memoryMiBMin || c.memoryMiB > memoryMiBMax:
		return fmt.Errorf("--memory-mib is %d, but must be from %d to %d", c.memoryMiB, memoryMiBMin, memoryMiBMax)
	}
	c.door = frontDoor{queues: map[string]bool{}, timeout: c.timeout, waitMax: c.waitMax, monitor: &c.monitor}
	for _, queue := range c.queues {
		if err := checkName("queue name", queue); err != nil {
			return err
		}
		c.door.queues[queue] = true
	}
	var err error
	if c.door.models, err = parseModels(c.models); err != nil {
		return err
	}
	if err := c.markIdempotent(); err != nil {
		return err
	}
	if c.door.paths, err = parsePaths(c.paths); err != nil {
		return err
	}
	if c.door.origins, err = parseOrigins(c.origins); err != nil {
		return err
	}
	if err := c.door.origins.addHosts(c.hosts); err != nil {
		return err
	}
	return c.cluster.check()
}

// markIdempotent applies --idempotent to the queues and models of the command line.
func (c *serveCommand) markIdempotent() error {
	for _, name := range c.idempotent {
		i := slices.IndexFunc(c.door.models, func(m model) bool { return m.Name == name })
		if i >= 0 {
			c.door.models[i].IsIdempotent = true
		}
		if c.door.queues[name] {
			c.door.idempotent = append(c.door.idempotent, name)
		} else if i < 0 {
			return fmt.Errorf("--idempotent %q names no --queue and no --model; in the file of --models, write 'idempotent: true'", name)
		}
	}
	return nil
}

// checkName refuses a text that cannot name a queue.
func checkName(what, name string) error {
	if name == "" || len(name) > nameBytesMax || strings.ContainsAny(name, "/\x00") || !utf8.ValidString(name) {
		return fmt.Errorf("the %s %q must have 1 to %d bytes of UTF-8, without a slash", what, name, nameBytesMax)
	}
	return nil
}

func (c *serveCommand) run(ctx context.Context) error {
	connections, err := c.prepare(ctx)
	if err != nil {
		return err
	}
	if err := c.monitor.start(ctx); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", c.listen)
	if err != nil {
		return fmt.Errorf("--listen: %w; choose another address, such as localhost:8001", err)
	}
	defer listener.Close()
	if c.door.keys == nil && !isLoopback(listener.Addr()) {
		slog.Warn("anybody who reaches the address can use the queues; require API keys with --keys", "address", c.listen)
		if len(c.hosts) == 0 {
			slog.Warn("a web page can reach the front door by DNS rebinding; list the front door's names with --host", "address", c.listen)
		}
	}
	if c.hasAccessLog {
		log := newLogWriter(os.Stdout)
		defer log.close()
		c.door.accessLog = slog.NewJSONHandler(log, nil)
	}

	connections.Listener = listener
	server := &http.Server{
		Handler:        &c.door,
		MaxHeaderBytes: headerBytesMax,
		ReadTimeout:    headerTimeout,
		WriteTimeout:   writeTimeout,
		IdleTimeout:    clientIdleTimeout,
		ErrorLog:       slog.NewLogLogger(slog.Default().Handler(), slog.LevelWarn),
	}
	// The front door answers from the start, so that clients and probes learn that no node is reachable.
	failed := make(chan error, 1)
	go func() { failed <- connections.serve(server) }()
	slog.Info("listening", "address", listener.Addr().String(), "tls", c.certFile != "")
	client, err := c.cluster.connect(ctx)
	if err != nil {
		return unlessStopped(ctx, err)
	}
	defer client.Close()
	c.monitor.client.Store(client)
	go c.door.watchOutages()
	slog.Info("ready")

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		// Every request has a deadline, which bounds this wait.
		return server.Shutdown(context.Background())
	}
}

// prepare loads the files that the options name, and completes the front door.
func (c *serveCommand) prepare(ctx context.Context) (*connections, error) {
	if c.keysFile != "" {
		keys, err := watch(ctx, parseKeys, c.keysFile)
		if err != nil {
			return nil, fmt.Errorf("--keys: %w", err)
		}
		c.door.keys = keys
	}
	if c.modelsFile != "" {
		models, err := watch(ctx, c.door.models.withFile, c.modelsFile)
		if err != nil {
			return nil, fmt.Errorf("--models: %w", err)
		}
		c.door.modelsFile = models
	}
	memoryBytes := c.memoryMiB << 20
	connections := &connections{limit: connectionLimit(memoryBytes)}
	c.door.memory = newMemory(memoryBytes, connections.limit, c.door.keys != nil)
	c.door.backlogs = newMemory(memoryBytes, connections.limit, c.door.keys != nil)
	if c.certFile != "" {
		certificate, err := watchCertificate(ctx, c.certFile, c.keyFile)
		if err != nil {
			return nil, fmt.Errorf("--tls-cert and --tls-key: %w", err)
		}
		current := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return certificate.Load(), nil }
		connections.tls = &tls.Config{GetCertificate: current, NextProtos: []string{"http/1.1", "http/1.0"}}
	}
	return connections, nil
}

func isLoopback(address net.Addr) bool {
	tcp, ok := address.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}
