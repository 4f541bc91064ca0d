// SPDX-License-Identifier: Apache-2.0

// Sends messages of mixed sizes to fast and slow readers, with client libraries at their default settings.
// ../test_load.py runs this program, which exits once every message has arrived intact and has been settled.
//
//	load SCENARIO PRODUCER_ADDRESS CONSUMER_ADDRESS
//
// A scenario uses the queues SCENARIO-0 and SCENARIO-1, whose consumers share one connection.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	inFlight = 8               // the prefetch of a worker
	pause    = 6 * time.Second // longer than a node waits before it recalls deliveries
)

// The sizes surround HTTP/2's default frame size, its default window and half of that window.
var sizes = []int{1, 65536, 2, 60000, 100, 16384, 1 << 20, 1, 32768, 65536, 1000, 65535, 10, 200000, 4096, 65536}

var (
	ctx                          = context.Background()
	scenario, producer, consumer = os.Args[1], os.Args[2], os.Args[3]
	queues                       = []string{scenario + "-0", scenario + "-1"}
	slow                         = strings.HasSuffix(scenario, "-slow")
	noise                        = make([]byte, 1<<20+count)
	count                        = 96           // messages in each queue
	pending                      sync.WaitGroup // messages that have not been settled
	arrived                      sync.Map
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func payload(i int) []byte {
	return noise[i : i+sizes[i%len(sizes)]]
}

// settled checks a message whose name ends with its number. Only the first delivery counts.
func settled(queue, name string, data []byte) {
	i := must(strconv.Atoi(name[strings.LastIndexAny(name, "/.")+1:]))
	if !bytes.Equal(data, payload(i)) {
		log.Panicf("message %d of %s has %d wrong bytes", i, queue, len(data))
	}
	if _, again := arrived.LoadOrStore(fmt.Sprint(queue, "/", i), true); !again {
		pending.Done()
	}
}

// dawdle delays a slow reader before its nth read, and stops the reader once.
func dawdle(n int) {
	if slow && n == count/4 {
		time.Sleep(pause)
	} else if slow {
		time.Sleep(2 * time.Millisecond)
	}
}

// throttled returns the address for a library that always reads its socket. A slow scenario gets a slow relay.
func throttled() string {
	if !slow {
		return consumer
	}
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		for {
			client, node := must(listener.Accept()), must(net.Dial("tcp", consumer))
			go io.Copy(node, client)
			go func() {
				defer client.Close()
				buffer := make([]byte, 64<<10)
				for n := 0; ; n++ {
					dawdle(n)
					length, err := node.Read(buffer)
					if err != nil {
						return
					}
					client.Write(buffer[:length])
				}
			}()
		}
	}()
	return listener.Addr().String()
}

func dial(address string) *grpc.ClientConn {
	return must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
}

// ---- Consumers of the etcd API ----

func consumerKey(queue string) string {
	return "/q/" + queue + "/c/" + strings.TrimSpace(string(must(os.ReadFile("/proc/sys/kernel/random/uuid"))))
}

// produce fills the queues in the background. It returns a function that acks and checks a delivery.
func produce() func(key, value []byte) {
	out := must(clientv3.New(clientv3.Config{Endpoints: []string{producer}}))
	acks := must(clientv3.New(clientv3.Config{Endpoints: []string{consumer}}))
	for _, queue := range queues {
		go func() {
			for i := range count {
				must(out.Put(ctx, fmt.Sprintf("/q/%s/p/%d", queue, i), string(payload(i))))
			}
		}()
	}
	return func(key, value []byte) {
		must(acks.Delete(ctx, string(key)))
		settled(strings.Split(string(key), "/")[2], string(key), value)
	}
}

// etcd uses clientv3, which puts all its watches on one stream.
func etcd() {
	client, ack := must(clientv3.New(clientv3.Config{Endpoints: []string{throttled()}})), produce()
	for _, queue := range queues {
		go func() {
			for response := range client.Watch(ctx, consumerKey(queue)) {
				must(0, response.Err())
				for _, event := range response.Events {
					ack(event.Kv.Key, event.Kv.Value)
				}
			}
		}()
	}
}

// subscribe uses the generated stub, so that a slow reader leaves the HTTP/2 window closed.
func subscribe(conn *grpc.ClientConn, keys ...string) etcdserverpb.Watch_WatchClient {
	stream := must(etcdserverpb.NewWatchClient(conn).Watch(ctx))
	for _, key := range keys {
		must(0, stream.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{
			CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte(key)}}}))
	}
	return stream
}

// receive passes each event of a stream to take, and never returns.
func receive(stream etcdserverpb.Watch_WatchClient, take func(key, value []byte)) {
	for n := 0; ; n++ {
		dawdle(n)
		for _, event := range must(stream.Recv()).Events {
			take(event.Kv.Key, event.Kv.Value)
		}
	}
}

func watch() {
	receive(subscribe(dial(consumer), consumerKey(queues[0]), consumerKey(queues[1])), produce())
}

// gateway uses the JSON gateway over HTTP/1.1.
func gateway() {
	var body bytes.Buffer
	for _, queue := range queues {
		must(0, json.NewEncoder(&body).Encode(map[string]any{"create_request": map[string]any{"key": []byte(consumerKey(queue))}}))
	}
	lines := json.NewDecoder(must(http.Post("http://"+consumer+"/v3/watch", "application/json", &body)).Body)
	ack := produce()
	for n := 0; ; n++ {
		var line struct {
			Result struct {
				Events []struct{ Kv struct{ Key, Value []byte } }
			}
		}
		dawdle(n)
		must(0, lines.Decode(&line))
		for _, event := range line.Result.Events {
			ack(event.Kv.Key, event.Kv.Value)
		}
	}
}

// ---- Jobs through etcd keys ----

const finalChunk = `{"v":1,"final":true}`

type envelope struct {
	V       int    `json:"v"`
	TtlMs   int    `json:"ttl_ms"`
	ReplyTo string `json:"reply_to"`
	Data    []byte `json:"data"`
}

// jobData is half of a payload, so that its base64 form fits in a message.
func jobData(i int) []byte {
	return payload(i)[:(len(payload(i))+1)/2]
}

func put(conn *grpc.ClientConn, key string, value []byte) {
	must(etcdserverpb.NewKVClient(conn).Put(ctx, &etcdserverpb.PutRequest{Key: []byte(key), Value: value}))
}

// number returns the message key of a delivered key.
func number(key []byte) int {
	return must(strconv.Atoi(string(key[bytes.LastIndexByte(key, '/')+1:])))
}

// work checks the data of each job, and responds with the whole payload and a final chunk.
func work(conn *grpc.ClientConn, queue string) {
	self := consumerKey(queue)
	put(conn, self, fmt.Append(nil, ";prefetch=", inFlight))
	receive(subscribe(conn, self), func(key, value []byte) {
		var job envelope
		must(0, json.Unmarshal(value, &job))
		i := number(key)
		if !bytes.Equal(job.Data, jobData(i)) {
			log.Panicf("job %d of %s has %d wrong bytes", i, queue, len(job.Data))
		}
		go func() {
			reply := fmt.Sprintf("/q/%s/p/%d", job.ReplyTo, i)
			put(conn, reply, payload(i))
			put(conn, reply, []byte(finalChunk))
		}()
	})
}

func request(conn *grpc.ClientConn, queue string) {
	replies := queue + "-replies"
	stream := subscribe(conn, consumerKey(replies))
	must(stream.Recv()) // the watch exists
	go func() {
		for i := range count {
			put(conn, fmt.Sprintf("/q/%s/p/%d", queue, i), must(json.Marshal(envelope{1, 600000, replies, jobData(i)})))
		}
	}()
	responses := map[int][]byte{}
	receive(stream, func(key, value []byte) {
		if i := number(key); string(value) == finalChunk {
			settled(queue, string(key), responses[i])
		} else if responses[i] == nil && bytes.Equal(value, payload(i)) {
			responses[i] = value
		} else {
			log.Panicf("job %d of %s has a wrong chunk: %.200q", i, queue, value)
		}
	})
}

func jobs() {
	workers, requesters := dial(consumer), dial(producer)
	for _, queue := range queues {
		go work(workers, queue)
		go request(requesters, queue)
	}
}

// ---- NATS ----

// jetStream needs a stream for each queue, with the consumer "w".
func jetStream() {
	out, in := must(jetstream.New(must(nats.Connect(producer)))), must(jetstream.New(must(nats.Connect(throttled()))))
	var durables []jetstream.Consumer
	for _, queue := range queues {
		durables = append(durables, must(in.Consumer(patient(), queue, "w")))
	}
	for q, queue := range queues {
		must(durables[q].Consume(func(m jetstream.Msg) {
			must(0, m.Ack())
			must(0, in.Conn().FlushWithContext(patient()))
			settled(queue, m.Subject(), m.Data())
		}))
		go func() {
			for i := range count {
				must(out.Publish(patient(), fmt.Sprint(queue, ".", i), payload(i)))
			}
		}()
	}
}

// patient returns a context that replaces the library's short default timeout.
func patient() context.Context {
	c, cancel := context.WithTimeout(ctx, time.Hour)
	context.AfterFunc(c, cancel)
	return c
}

func main() {
	rand.New(rand.NewSource(1)).Read(noise)
	if strings.HasPrefix(scenario, "jobs") {
		count /= 3 // a job's data costs the node far more than a message
	}
	pending.Add(count * len(queues))
	go map[string]func(){"etcd": etcd, "watch": watch, "gateway": gateway, "jobs": jobs, "nats": jetStream}[strings.TrimSuffix(scenario, "-slow")]()
	pending.Wait()
}
