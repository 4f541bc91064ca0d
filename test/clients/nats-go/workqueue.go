// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// workQueue makes the calls of the page "Work-queue Stream" of NATS by Example, and checks the results.
func workQueue(js jetstream.JetStream) {
	stream := must(js.CreateStream(ctx, jetstream.StreamConfig{
		Name: "EVENTS", Retention: jetstream.WorkQueuePolicy, Subjects: []string{"events.>"}}))
	publish := func(regions ...string) {
		for _, region := range regions {
			must(js.Publish(ctx, "events."+region+".loaded", nil))
		}
	}
	add := func(name, filter string) (jetstream.Consumer, error) {
		return stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Name: name, FilterSubject: filter})
	}
	take := func(consumer jetstream.Consumer, count int) (subjects string) {
		for m := range must(consumer.Fetch(count)).Messages() {
			subjects += m.Subject()[7:9]
			must(0, m.DoubleAck(ctx))
		}
		return
	}
	publish("us", "eu", "us")
	check(must(stream.Info(ctx)).State.Msgs == 3)
	check(take(must(add("processor-1", "")), 3) == "useuus" && must(stream.Info(ctx)).State.Msgs == 0)
	_, err := add("processor-2", "")
	var refusal *jetstream.APIError
	check(errors.As(err, &refusal) && refusal.ErrorCode == 10099, err)
	must(0, stream.DeleteConsumer(ctx, "processor-1"))
	must(add("processor-2", ""))
	must(0, stream.DeleteConsumer(ctx, "processor-2"))
	us, eu := must(add("processor-us", "events.us.>")), must(add("processor-eu", "events.eu.>"))
	publish("eu", "us", "us", "eu")
	check(take(us, 2) == "usus" && take(eu, 2) == "eueu")
	must(0, js.DeleteStream(ctx, "EVENTS"))
}

// push uses the push consumers and the single messages of the library's older API.
func push(nc *nats.Conn, name string) {
	js := must(nc.JetStream())
	must(js.AddStream(&nats.StreamConfig{
		Name: name, Subjects: []string{name + ".>"}, Retention: nats.WorkQueuePolicy, AllowDirect: true}))
	sequence := must(js.PublishMsg(&nats.Msg{Subject: name + ".one", Data: []byte("one"), Header: nats.Header{"Trace": {"7"}}})).Sequence
	for _, m := range []*nats.RawStreamMsg{must(js.GetMsg(name, sequence)), must(js.GetMsg(name, sequence, nats.DirectGet())),
		must(js.GetLastMsg(name, name+".one")), must(js.GetLastMsg(name, name+".one", nats.DirectGet()))} {
		check(string(m.Data) == "one" && m.Sequence == sequence && m.Header.Get("Trace") == "7" && time.Since(m.Time) < time.Hour, m)
	}
	must(0, js.DeleteMsg(name, sequence))
	_, err := js.GetMsg(name, sequence, nats.DirectGet())
	check(errors.Is(err, nats.ErrMsgNotFound), err)

	var pending sync.WaitGroup
	var seen sync.Map
	handle := func(m *nats.Msg) {
		if _, repeated := seen.LoadOrStore(string(m.Data), true); !repeated {
			pending.Done()
		}
	}
	send := func(subject string, count, size int) {
		pending.Add(count)
		for i := 0; i < count; i++ {
			must(js.Publish(subject, fmt.Appendf(nil, "%s %*d", subject, size, i)))
		}
		pending.Wait()
	}
	for range 2 {
		member := must(nats.Connect(nc.ConnectedUrl()))
		defer member.Close()
		must(must(member.JetStream()).QueueSubscribe(name+".shared", "workers", handle))
	}
	send(name+".shared", 300, 1)
	check(must(js.ConsumerInfo(name, "workers")).PushBound)

	// The library responds to flow control by itself, and deletes an ephemeral consumer at the end.
	alone := must(js.Subscribe(name+".alone", handle, nats.EnableFlowControl(), nats.IdleHeartbeat(time.Second)))
	send(name+".alone", 100, 100000)
	must(0, alone.Unsubscribe())
	check(must(js.StreamInfo(name)).State.Consumers == 1)
	must(0, js.DeleteStream(name))
}
