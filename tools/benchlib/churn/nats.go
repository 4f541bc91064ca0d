// SPDX-License-Identifier: Apache-2.0

// The visits that use nats.go, and those that a node refuses.
package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func (v *visit) core() error { return v.request("app") }

// request responds to its own request on a new subject, and leaves its subscriptions behind.
func (v *visit) request(user string) error {
	nc, err := v.connectNATS(user)
	if err != nil {
		return err
	}
	defer nc.Close()
	if _, err = nc.QueueSubscribe("core."+v.name+".*", v.name, func(m *nats.Msg) { m.Respond(m.Data) }); err != nil {
		return err
	}
	_, err = nc.RequestWithContext(v.ctx, "core."+v.name+".echo", payload())
	return err
}

func (v *visit) connectJetStream() (jetstream.JetStream, error) {
	nc, err := v.connectNATS("root")
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc)
}

// missingStreams has the names of the streams that a deletion has not found. Such a stream may still exist, because a
// node that is cut off knows no new stream, and because a creation that has timed out may take effect later.
var missingStreams sync.Map

// deleteStream deletes a stream at any node, and returns false if that node does not know the stream.
func deleteStream(name string) (found bool) {
	insist("delete the stream "+name, func(cleanup *visit) error {
		js, err := cleanup.connectJetStream()
		if err == nil {
			err = js.DeleteStream(cleanup.ctx, name)
		}
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			return nil
		}
		found = err == nil
		return err
	})
	return found
}

// deleteMissingStreams repeats the deletions that have found no stream. The cluster must be whole.
func deleteMissingStreams() {
	for name := range missingStreams.Range {
		deleteStream(name.(string))
	}
}

// stream creates a stream with a consumer, and deletes the stream while a message is unacked.
func (v *visit) stream() error {
	js, err := v.connectJetStream()
	if err != nil {
		return err
	}
	name := "churn-" + v.name
	defer func() {
		if !deleteStream(name) {
			missingStreams.Store(name, true)
		}
	}()
	stream, err := js.CreateStream(v.ctx, jetstream.StreamConfig{Name: name, Retention: jetstream.WorkQueuePolicy, Replicas: 3})
	if err != nil {
		return err
	}
	consumer, err := stream.CreateConsumer(v.ctx, jetstream.ConsumerConfig{Durable: v.name})
	if err != nil {
		return err
	}
	if _, err = js.Publish(v.ctx, name, payload(), jetstream.WithMsgID(v.name)); err != nil {
		return err
	}
	count("messages", 1)
	_, err = consumer.Next(jetstream.FetchContext(v.ctx))
	return err
}

// refusal logs in as an unknown user, or acts as a port scanner that sends half a TLS record or no TLS at all.
func (v *visit) refusal() error {
	if oneIn(10) {
		if _, err := v.connectNATS(v.name); !errors.Is(err, nats.ErrAuthorization) {
			return fmt.Errorf("the login of an unknown user ended with: %v", err)
		}
		return nil
	}
	address, text := anyNode().etcd, "\x16\x03\x01\x02\x00\x01"
	if oneIn(2) {
		address = anyNode().anyNATS()
	}
	if oneIn(2) {
		text = "GET / HTTP/1.1\r\n\r\n"
	}
	conn, err := v.Dial("tcp", address)
	if err != nil {
		return err
	}
	io.WriteString(conn, text)
	conn.(*net.TCPConn).CloseWrite()
	io.Copy(io.Discard, conn)
	return v.ctx.Err()
}
