// SPDX-License-Identifier: Apache-2.0

// Passes messages through Watermill's JetStream publishers and subscribers, with their default streams and consumers.
//
// usage: main PUBLISHER_URL SUBSCRIBER_URL
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
)

const count = 50

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

// exchange nacks each message once, and returns when every message has been acked.
func exchange(topic string, publisher message.Publisher, subscribers ...message.Subscriber) {
	received := make(chan *message.Message)
	for _, subscriber := range subscribers {
		must(0, subscriber.(message.SubscribeInitializer).SubscribeInitialize(topic))
		messages := must(subscriber.Subscribe(context.Background(), topic))
		go func() {
			for m := range messages {
				received <- m
			}
		}()
	}
	for i := range count {
		m := message.NewMessage(watermill.NewUUID(), fmt.Append(nil, i))
		m.Metadata.Set("number", fmt.Sprint(i))
		must(0, publisher.Publish(topic, m))
	}
	deliveries := map[string]int{}
	for acked := 0; acked < count; {
		select {
		case m := <-received:
			if m.Metadata.Get("number") != string(m.Payload) {
				log.Panic(topic, m)
			}
			if deliveries[m.UUID]++; deliveries[m.UUID] == 1 {
				m.Nack()
			} else if m.Ack(); deliveries[m.UUID] == 2 {
				acked++
			}
		case <-time.After(time.Minute):
			log.Panicf("%s: only %d messages were acked", topic, acked)
		}
	}
}

func main() {
	near, far := os.Args[1], os.Args[2]
	publisher := must(jetstream.NewPublisher(jetstream.PublisherConfig{URL: near}))
	exchange("ephemeral", publisher, must(jetstream.NewSubscriber(jetstream.SubscriberConfig{URL: far})))

	grouped := func(url string) message.Subscriber {
		return must(jetstream.NewSubscriber(jetstream.SubscriberConfig{URL: url, ResourceInitializer: jetstream.GroupedConsumer("workers")}))
	}
	exchange("grouped", publisher, grouped(near), grouped(far))

	// The older package uses a push consumer with a queue group.
	config := nats.JetStreamConfig{AutoProvision: true, DurablePrefix: "workers"}
	pushed := func(url string) message.Subscriber {
		return must(nats.NewSubscriber(nats.SubscriberConfig{URL: url, QueueGroupPrefix: "workers", JetStream: config}, nil))
	}
	exchange("pushed", must(nats.NewPublisher(nats.PublisherConfig{URL: near, JetStream: config}, nil)), pushed(far), pushed(far))

	// The test checks that the streams become empty, and then ends the input.
	fmt.Println("done")
	fmt.Scanln()
}
