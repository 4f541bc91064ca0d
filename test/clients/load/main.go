// SPDX-License-Identifier: Apache-2.0

// Sends messages of mixed sizes to fast and slow readers, with client libraries at their default settings.
// ../load.py runs this program, which exits once every message has arrived intact and has been settled.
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

	pb "ringpost/load/ringpost/v1"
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

// watch uses the generated stub, so that a slow reader leaves the HTTP/2 window closed.
func watch() {
	stream, ack := must(etcdserverpb.NewWatchClient(dial(consumer)).Watch(ctx)), produce()
	for _, queue := range queues {
		must(0, stream.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{
			CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte(consumerKey(queue))}}}))
	}
	for n := 0; ; n++ {
		dawdle(n)
		for _, event := range must(stream.Recv()).Events {
			ack(event.Kv.Key, event.Kv.Value)
		}
	}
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

// ---- The job service ----

func call(conn *grpc.ClientConn, method string) grpc.ClientStream {
	return must(conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/ringpost.v1.Process/"+method))
}

// work returns the data of each job as a chunk, and then ends the job.
func work(stream grpc.ClientStream, queue string) {
	must(0, stream.SendMsg(&pb.WorkEvent{Event: &pb.WorkEvent_Register{Register: &pb.Register{Queue: queue, Prefetch: inFlight}}}))
	for n := 0; ; n++ {
		var item pb.WorkItem
		dawdle(n)
		must(0, stream.RecvMsg(&item))
		if job := item.GetAssigned(); job != nil {
			must(0, stream.SendMsg(&pb.WorkEvent{Job: item.Job, Event: &pb.WorkEvent_Output{Output: &pb.Output{Data: job.Data}}}))
			must(0, stream.SendMsg(&pb.WorkEvent{Job: item.Job, Event: &pb.WorkEvent_End{End: &pb.End{}}}))
		} else if item.GetSettled().GetStatus() != 0 {
			log.Panic(item.GetSettled())
		}
	}
}

func request(stream grpc.ClientStream, queue string) {
	go func() {
		for i := range count {
			job := &pb.Job{Queue: queue, Data: payload(i), TtlMs: 600000}
			must(0, stream.SendMsg(&pb.RunRequest{Id: uint64(i), Act: &pb.RunRequest_Job{Job: job}}))
		}
	}()
	outputs := map[uint64][]byte{}
	for n := 0; ; n++ {
		var event pb.RunEvent
		// The first events only confirm the jobs, so the requester's stop comes later.
		dawdle(n - count)
		must(0, stream.RecvMsg(&event))
		outputs[event.Id] = append(outputs[event.Id], event.GetOutput().GetData()...)
		if event.GetFailed() != nil {
			log.Panic(event.GetFailed())
		} else if event.GetEnd() != nil {
			settled(queue, fmt.Sprint(event.Id), outputs[event.Id])
		}
	}
}

func jobs() {
	workers, requesters := dial(consumer), dial(producer)
	for _, queue := range queues {
		go work(call(workers, "Work"), queue)
		go request(call(requesters, "Run"), queue)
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
