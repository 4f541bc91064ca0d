// SPDX-License-Identifier: Apache-2.0

// A JetStream work queue with a copy on each node, through nats.go. A job is a request of core NATS.
package main

import (
	"errors"
	"log"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	consumerName = "workers"
	jobSubject   = "jobs"
)

type jetStreamSystem struct {
	connection *nats.Conn
	streams    jetstream.JetStream
	replicas   int
}

// openJetStream connects to the stream's leader, as Ringpost's clients connect to the dispatcher. Before the stream exists,
// any server will do.
func openJetStream(servers []string) system {
	for _, server := range servers {
		connection, err := nats.Connect(server, nats.NoReconnect())
		check("connect to "+server, err)
		streams, err := jetstream.New(connection, jetstream.WithDefaultTimeout(serverPatience))
		check("open JetStream", err)
		s := jetStreamSystem{connection, streams, len(servers)}
		stream, err := streams.Stream(background, queueName)
		if len(servers) == 1 || errors.Is(err, jetstream.ErrStreamNotFound) {
			return s
		}
		check("find the stream", err)
		if stream.CachedInfo().Cluster.Leader == connection.ConnectedServerName() {
			return s
		}
		connection.Close()
	}
	log.Fatal("no server leads the stream")
	return nil
}

func (s jetStreamSystem) createStream(name string) jetstream.Stream {
	stream, err := s.streams.CreateStream(background, jetstream.StreamConfig{
		Name: name, Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, Replicas: s.replicas,
	})
	check("create the stream", err)
	return stream
}

func (s jetStreamSystem) create() {
	_, err := s.createStream(queueName).CreateConsumer(background, jetstream.ConsumerConfig{Durable: consumerName})
	check("create the consumer", err)
}

func (s jetStreamSystem) publish(subject string, data []byte) {
	_, err := s.streams.Publish(background, subject, data)
	check("publish", err)
}

func (s jetStreamSystem) putFirst(queue string, data []byte) {
	s.createStream(queue)
	s.publish(queue, data)
}

func (s jetStreamSystem) put(data []byte) { s.publish(queueName, data) }

// work waits only for the confirmation of its last ack. The server processes a consumer's acks in order.
func (s jetStreamSystem) work(slots int, handle func([]byte) bool) {
	_, err := s.connection.QueueSubscribe(jobSubject, consumerName, func(job *nats.Msg) {
		check("respond", job.Respond(job.Data))
	})
	check("subscribe", err)
	consumer, err := s.streams.Consumer(background, queueName, consumerName)
	check("find the consumer", err)
	messages, err := consumer.Messages(jetstream.PullMaxMessages(slots))
	check("consume", err)
	defer messages.Stop()
	for {
		message, err := messages.Next()
		check("receive", err)
		if !handle(message.Data()) {
			check("acknowledge", message.DoubleAck(background))
			return
		}
		check("acknowledge", message.Ack())
	}
}

func (s jetStreamSystem) submitTask(data []byte) { s.put(data) }

// call repeats a request until a worker has subscribed.
func (s jetStreamSystem) call(data []byte) []byte {
	for {
		response, err := s.connection.Request(jobSubject, data, serverPatience)
		if !errors.Is(err, nats.ErrNoResponders) {
			check("request", err)
			return response.Data
		}
		time.Sleep(time.Millisecond)
	}
}
