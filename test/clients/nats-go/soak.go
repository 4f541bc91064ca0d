// SPDX-License-Identifier: Apache-2.0

// The NATS load of tools/soak.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	soakBatch    = 64
	soakPause    = 250 * time.Millisecond
	soakPatience = 2 * time.Minute
)

// insist repeats a call until the call succeeds.
func insist(what string, call func() error) {
	end := time.Now().Add(soakPatience)
	for err := call(); err != nil; err = call() {
		check(time.Now().Before(end), what, ": ", err)
		time.Sleep(200 * time.Millisecond)
	}
}

// soakConnect connects to any of the servers. A killed node on a DPDK port sends no reset, so the client pings.
func soakConnect(urls string) (js jetstream.JetStream) {
	insist("connect", func() error {
		nc, err := nats.Connect(urls, nats.MaxReconnects(-1), nats.ReconnectWait(200*time.Millisecond),
			nats.RootCAs(os.Getenv("ETCDCTL_CACERT")), nats.ClientCert(os.Getenv("ETCDCTL_CERT"), os.Getenv("ETCDCTL_KEY")),
			nats.PingInterval(time.Second), nats.MaxPingsOutstanding(3), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		if err == nil {
			js = must(jetstream.New(nc, jetstream.WithPublishAsyncTimeout(2*time.Second)))
		}
		return err
	})
	return js
}

// soakStream moves messages through a new stream with three replicas until `stopping` is set. The function then checks
// that every confirmed message has arrived, deletes the stream, and returns the number of confirmed messages.
func soakStream(urls, name string, storage jetstream.StorageType, started *sync.WaitGroup, stopping *atomic.Bool) int {
	producer, worker := soakConnect(urls), soakConnect(urls)
	var stream jetstream.Stream
	var consumer jetstream.Consumer
	var received sync.Map
	insist("create the stream", func() (err error) {
		stream, err = worker.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name},
			Retention: jetstream.WorkQueuePolicy, Storage: storage, Replicas: 3, Duplicates: 10 * time.Second})
		return err
	})
	insist("create the consumer", func() (err error) {
		consumer, err = stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: "w", AckWait: 5 * time.Second})
		return err
	})
	consuming := must(consumer.Consume(func(m jetstream.Msg) {
		received.Store(m.Headers().Get(jetstream.MsgIDHeader), true)
		m.Ack()
	}, jetstream.PullExpiry(2*time.Second)))
	started.Done()

	var confirmed []string
	padding := []byte(strings.Repeat("x", 4000))
	for next := 0; !stopping.Load(); time.Sleep(soakPause) {
		var futures []jetstream.PubAckFuture
		for range soakBatch {
			next++
			// Most messages are small. Every sixteenth message can span several Ethernet frames.
			size := next * 7 % 100
			if next%16 == 0 {
				size = next * 7 % len(padding)
			}
			if future, err := producer.PublishAsync(name, padding[:size], jetstream.WithMsgID(fmt.Sprint(next))); err == nil {
				futures = append(futures, future)
			}
		}
		limit, cancel := context.WithTimeout(ctx, 5*time.Second)
		for _, future := range futures {
			select {
			case <-future.Ok():
				confirmed = append(confirmed, future.Msg().Header.Get(jetstream.MsgIDHeader))
			case <-future.Err():
			case <-limit.Done():
			}
		}
		cancel()
	}
	insist("empty stream "+name, func() error {
		for _, id := range confirmed {
			if _, found := received.Load(id); !found {
				return fmt.Errorf("the confirmed message %s has not arrived", id)
			}
		}
		info, err := stream.Info(ctx)
		if err == nil && info.State.Msgs > 0 {
			return fmt.Errorf("%d messages are left", info.State.Msgs)
		}
		return err
	})
	consuming.Stop()
	insist("delete the stream", func() error {
		if err := worker.DeleteStream(ctx, name); err != jetstream.ErrStreamNotFound {
			return err
		}
		return nil
	})
	return len(confirmed)
}

// soak loads one stream in memory and one on disk until the standard input ends.
func soak(urls, name string) {
	var started, done sync.WaitGroup
	var stopping atomic.Bool
	var confirmed atomic.Int64
	for _, storage := range []jetstream.StorageType{jetstream.MemoryStorage, jetstream.FileStorage} {
		started.Add(1)
		done.Go(func() {
			confirmed.Add(int64(soakStream(urls, fmt.Sprint(name, "-", storage), storage, &started, &stopping)))
		})
	}
	started.Wait()
	fmt.Println("running")
	io.Copy(io.Discard, os.Stdin)
	stopping.Store(true)
	done.Wait()
	fmt.Println("confirmed messages:", confirmed.Load())
}
