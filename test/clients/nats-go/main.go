// SPDX-License-Identifier: Apache-2.0

// An ordinary JetStream program with nats.go. test_jetstream.py describes the modes, except for those of soak.go and service.go.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	check(err == nil, err)
	return value
}

func check(ok bool, detail ...any) {
	if !ok {
		log.Panic(detail...)
	}
}

func basics(nc *nats.Conn, js jetstream.JetStream, name string) {
	stream := must(js.CreateStream(ctx, jetstream.StreamConfig{
		Name: name, Subjects: []string{name + ".>"}, Retention: jetstream.WorkQueuePolicy}))
	consumer := must(stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: "w", FilterSubject: name + ".a.*"}))
	message := &nats.Msg{Subject: name + ".a.1", Data: []byte("one"), Header: nats.Header{"Trace": {"7"}}}
	first := must(js.PublishMsg(ctx, message, jetstream.WithMsgID("1")))
	again := must(js.PublishMsg(ctx, message, jetstream.WithMsgID("1")))
	check(again.Duplicate && again.Sequence == first.Sequence, first, again)

	m := must(consumer.Next())
	meta := must(m.Metadata())
	check(string(m.Data()) == "one" && m.Headers().Get("Trace") == "7", m)
	check(meta.Stream == name && meta.Consumer == "w" && meta.Sequence.Stream == first.Sequence, meta)
	must(0, m.InProgress())
	must(0, m.NakWithDelay(time.Millisecond))
	m = must(consumer.Next())
	check(must(m.Metadata()).NumDelivered == 2)
	must(0, m.TermWithReason("enough"))

	for i := 0; i < 2000; i++ {
		must(js.PublishAsync(name+".a.2", []byte(fmt.Sprint(i))))
	}
	<-js.PublishAsyncComplete()
	next := 0
	take := func(m jetstream.Msg) {
		check(string(m.Data()) == fmt.Sprint(next), next, m)
		must(0, m.Ack())
		next++
	}
	for _, batch := range []func() (jetstream.MessageBatch, error){
		func() (jetstream.MessageBatch, error) { return consumer.Fetch(100) },
		func() (jetstream.MessageBatch, error) { return consumer.FetchBytes(5000) },
		func() (jetstream.MessageBatch, error) { return consumer.FetchNoWait(50) },
	} {
		before := next
		for m := range must(batch()).Messages() {
			take(m)
		}
		check(next > before)
	}
	for messages := must(consumer.Messages()); next < 2000; {
		take(must(messages.Next()))
	}

	// The older API of the same library.
	old := must(nc.JetStream())
	must(old.Publish(name+".b", []byte("old")))
	must(0, must(must(old.PullSubscribe(name+".b", "v")).Fetch(1))[0].AckSync())
	check(must(consumer.Info(ctx)).NumAckPending == 0 && must(stream.Info(ctx)).State.Msgs == 0)
	must(js.Publish(ctx, name+".c", nil))
	must(0, stream.Purge(ctx))
	check(must(stream.Info(ctx)).State.Msgs == 0 && must(js.StreamNameBySubject(ctx, name+".c")) == name)
	must(0, stream.DeleteConsumer(ctx, "w"))
	must(0, js.DeleteStream(ctx, name))
	_, err := js.Stream(ctx, name)
	check(errors.Is(err, jetstream.ErrStreamNotFound), err)
	must(js.AccountInfo(ctx))
}

func produce(js jetstream.JetStream, name string) {
	for i := 0; ; time.Sleep(5 * time.Millisecond) {
		id := fmt.Sprint("go-", i)
		if _, err := js.Publish(ctx, name+".go", []byte(id), jetstream.WithMsgID(id)); err == nil {
			fmt.Println(id)
			i++
		}
	}
}

func consume(js jetstream.JetStream, name string) {
	must(must(js.Consumer(ctx, name, "w")).Consume(func(m jetstream.Msg) {
		fmt.Println(string(m.Data()))
		m.Ack()
	}))
}

func main() {
	mode, url, name := os.Args[1], os.Args[2], os.Args[3]
	if mode == "soak" {
		soak(url, name)
		return
	}
	nc := must(nats.Connect(url))
	js := must(jetstream.New(nc))
	switch mode {
	case "basics":
		basics(nc, js, name)
		workQueue(js)
		push(nc, name)
		return
	case "call":
		call(nc, name)
		return
	case "serve":
		serve(nc, name)
	case "produce":
		go produce(js, name)
	case "consume":
		consume(js, name)
	}
	io.Copy(io.Discard, os.Stdin)
}
