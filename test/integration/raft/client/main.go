// SPDX-License-Identifier: Apache-2.0

// Drives a Raft cluster with etcd's Go client.
//
//	client check ENDPOINTS [MS]      runs all workloads until the standard input ends, and verifies their results;
//	                                 each worker pauses for up to MS milliseconds between two steps (default 10)
//	client put|get ENDPOINTS SECONDS prints the requests per second with about 256 requests in flight
//	client fill ENDPOINTS COUNT      puts COUNT keys with values of 2,000 bytes
//	client lone ENDPOINTS COUNT      makes COUNT puts of 256 bytes, one after the other
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

var (
	endpoints []string
	stopping  atomic.Bool
	workers   sync.WaitGroup
	start     = time.Now()
	forever   = context.Background()
	pauseMs   = 10
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// connect uses TLS if etcdctl's environment variables name a client certificate.
func connect(to ...string) *clientv3.Client {
	secure := &clientv3.SecureConfig{Cacert: os.Getenv("ETCDCTL_CACERT"), Cert: os.Getenv("ETCDCTL_CERT"),
		Key: os.Getenv("ETCDCTL_KEY"), InsecureTransport: true}
	config := must(clientv3.NewClientConfig(&clientv3.ConfigSpec{Endpoints: to, Secure: secure}, zap.NewNop()))
	config.Logger = zap.NewNop()
	return must(clientv3.New(*config))
}

// repeat runs step in a goroutine until the test stops. Each step gets a context with a timeout.
func repeat(timeout time.Duration, step func(ctx context.Context)) {
	workers.Go(func() {
		for !stopping.Load() {
			ctx, cancel := context.WithTimeout(forever, timeout)
			step(ctx)
			cancel()
			time.Sleep(time.Duration(rand.Intn(pauseMs)) * time.Millisecond)
		}
	})
}

// An operation on a register: a read, a write of `value`, or a swap of `old` for `value`.
type input struct{ kind, key, old, value string }
type output struct {
	value            string
	swapped, unknown bool
}

var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, in, out any) (bool, any) {
		i, o := in.(input), out.(output)
		switch {
		case i.kind == "read":
			return o.value == state, state
		case i.kind == "write":
			return true, i.value
		case i.old == state:
			return o.swapped || o.unknown, i.value
		}
		return !o.swapped, state
	},
}

// registers records a history for each key, and returns the function that checks the histories.
func registers() func() {
	var lock sync.Mutex
	var serial atomic.Int64
	histories := map[string][]porcupine.Operation{}
	for id := range 3 * len(endpoints) {
		// Each member has a client that stays with the member during a partition. The other clients use all members.
		to := endpoints
		if id < len(endpoints) {
			to = endpoints[id : id+1]
		}
		c, seen := connect(to...), ""
		repeat(2*time.Second, func(ctx context.Context) {
			// The key changes over time, which bounds the operations with an unknown outcome in one history.
			n := serial.Add(1)
			in := input{[]string{"read", "read", "write", "swap"}[rand.Intn(4)], fmt.Sprint("r", n/100), seen, fmt.Sprint(n)}
			op, out, txn := porcupine.Operation{ClientId: id, Call: int64(time.Since(start))}, output{}, c.Txn(ctx)
			var err error
			if in.kind == "read" {
				r, err := c.Get(ctx, in.key)
				if err != nil {
					return
				}
				if len(r.Kvs) > 0 {
					out.value, seen = string(r.Kvs[0].Value), string(r.Kvs[0].Value)
				}
			} else if in.kind == "write" || in.old == "" {
				in.kind = "write"
				_, err = c.Put(ctx, in.key, in.value)
			} else {
				var r *clientv3.TxnResponse
				r, err = txn.If(clientv3.Compare(clientv3.Value(in.key), "=", in.old)).Then(clientv3.OpPut(in.key, in.value)).Commit()
				out.swapped = err == nil && r.Succeeded
			}
			if op.Return = int64(time.Since(start)); err != nil {
				op.Return, out.unknown = math.MaxInt64, true
			}
			op.Input, op.Output = in, out
			lock.Lock()
			histories[in.key] = append(histories[in.key], op)
			lock.Unlock()
		})
	}
	return func() {
		count, undecided := 0, 0
		for key, history := range histories {
			switch porcupine.CheckOperationsTimeout(register, history, 20*time.Second) {
			case porcupine.Illegal:
				log.Fatalf("the history of %s is not linearizable: %v", key, history)
			case porcupine.Unknown:
				undecided += len(history)
			default:
				count += len(history)
			}
		}
		require(count > 10*undecided, "linearizable operations: %d, undecided: %d", count, undecided)
	}
}

func require(condition bool, format string, args ...any) {
	if !condition {
		log.Fatalf("FAILED: "+format, args...)
	}
	fmt.Printf(format+"\n", args...)
}

// exclusion lets three sessions compete for a mutex or an election, and counts overlapping owners.
func exclusion(name string) func() {
	var owners, rounds, overlaps atomic.Int64
	for range 3 {
		session := must(concurrency.NewSession(connect(endpoints...), concurrency.WithTTL(600)))
		mutex, election := concurrency.NewMutex(session, name), concurrency.NewElection(session, name)
		acquire := mutex.Lock
		if name == "election" {
			acquire = func(ctx context.Context) error { return election.Campaign(ctx, "candidate") }
		}
		repeat(20*time.Second, func(ctx context.Context) {
			if acquire(ctx) == nil {
				overlaps.Add(owners.Add(1) - 1)
				time.Sleep(2 * time.Millisecond)
				owners.Add(-1)
				rounds.Add(1)
			}
			// The delete names the revision of the key, so that a delayed attempt cannot hit a later key.
			key := fmt.Sprintf("%s/%x", name, session.Lease())
			for c := session.Client(); ; {
				r, err := c.Get(forever, key)
				if err == nil && len(r.Kvs) == 0 {
					return
				} else if err == nil {
					c.Txn(forever).If(clientv3.Compare(clientv3.CreateRevision(key), "=", r.Kvs[0].CreateRevision)).Then(clientv3.OpDelete(key)).Commit()
				}
			}
		})
	}
	return func() {
		require(rounds.Load() > 0 && overlaps.Load() == 0, "%s: %d rounds, %d overlaps", name, rounds.Load(), overlaps.Load())
	}
}

func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// A watcher is the state that a watch of the accounts has built up.
type watcher struct {
	balances        map[string]int
	events, resumed int64
}

// follow watches the accounts from the revision `next` until the key bank/end appears. The client resumes the watch
// after a lost connection. A watch that requires a leader ends in a partition, and follow then starts another one.
func follow(ctx context.Context, next int64) watcher {
	c, w, versions := connect(endpoints...), watcher{balances: map[string]int{}}, map[string]int64{}
	for ; ; w.resumed++ {
		for r := range c.Watch(ctx, "bank/", clientv3.WithPrefix(), clientv3.WithRev(next)) {
			if r.Err() != nil && r.Err().Error() != "etcdserver: no leader" {
				log.Fatal("the watch has failed: ", r.Err())
			}
			for _, e := range r.Events {
				key := string(e.Kv.Key)
				if versions[key]++; versions[key] != e.Kv.Version || e.Kv.ModRevision < next-1 {
					log.Fatalf("the watch has lost, repeated or reordered an event of %s", key)
				}
				w.balances[key], next = number(string(e.Kv.Value)), e.Kv.ModRevision+1
				if w.events++; key == "bank/end" {
					return w
				}
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// bank moves money between accounts with STM, and watches follow the accounts through all failovers.
func bank() func() {
	var transfers atomic.Int64
	c := connect(endpoints...)
	first := must(c.Put(forever, "bank/0", "0")).Header.Revision
	contexts := []context.Context{forever, clientv3.WithRequireLeader(forever), clientv3.WithRequireLeader(forever)}
	results := make(chan watcher)
	for _, ctx := range contexts {
		go func() { results <- follow(ctx, first) }()
	}
	for range 3 {
		repeat(5*time.Second, func(ctx context.Context) {
			n := rand.Intn(4)
			from, to := fmt.Sprint("bank/", n), fmt.Sprint("bank/", (n+1)%4)
			_, err := concurrency.NewSTM(c, func(s concurrency.STM) error {
				s.Put(from, strconv.Itoa(number(s.Get(from))-n-1))
				s.Put(to, strconv.Itoa(number(s.Get(to))+n+1))
				return nil
			}, concurrency.WithAbortContext(ctx))
			if err == nil {
				transfers.Add(1)
			}
		})
	}
	return func() {
		must(c.Put(forever, "bank/end", "0"))
		for range contexts {
			w := <-results
			sum := w.balances["bank/0"] + w.balances["bank/1"] + w.balances["bank/2"] + w.balances["bank/3"]
			require(sum == 0 && transfers.Load() > 0 && w.events >= 2*transfers.Load(),
				"STM: %d transfers, sum %d; watch: %d events, %d restarts without a leader", transfers.Load(), sum, w.events, w.resumed)
		}
	}
}

func bench(kind string, seconds float64) {
	var done atomic.Int64
	value := strings.Repeat("v", 64)
	for _, endpoint := range endpoints {
		c := connect(endpoint)
		must(c.Put(forever, "key", value))
		for worker := range 256 / len(endpoints) {
			workers.Go(func() {
				for i := 0; !stopping.Load(); i++ {
					if kind == "put" {
						must(c.Put(forever, fmt.Sprint(endpoint, worker, "/", i%100), value))
					} else {
						must(c.Get(forever, "key"))
					}
					done.Add(1)
				}
			})
		}
	}
	time.Sleep(300 * time.Millisecond)
	before, began := done.Load(), time.Now()
	time.Sleep(time.Duration(seconds * float64(time.Second)))
	fmt.Printf("%.0f\n", float64(done.Load()-before)/time.Since(began).Seconds())
	stopping.Store(true)
	workers.Wait()
}

// putAll makes `count` puts of `size` bytes from `writers` goroutines, and spreads them over `keys` keys.
func putAll(prefix string, count, keys, size, writers int) {
	c, value := connect(endpoints...), strings.Repeat("v", size)
	for writer := range writers {
		workers.Go(func() {
			for i := writer; i < count; i += writers {
				must(c.Put(forever, fmt.Sprint(prefix, i%keys), value))
			}
		})
	}
	workers.Wait()
}

func main() {
	endpoints = strings.Split(os.Args[2], ",")
	switch os.Args[1] {
	case "fill":
		putAll("objects/", number(os.Args[3]), math.MaxInt, 2000, 128)
	case "lone":
		putAll("status/", number(os.Args[3]), 1000, 256, 1)
	case "check":
		check()
	default:
		bench(os.Args[1], must(strconv.ParseFloat(os.Args[3], 64)))
	}
}

func check() {
	if len(os.Args) > 3 {
		pauseMs = must(strconv.Atoi(os.Args[3]))
	}
	checks := []func(){registers(), exclusion("mutex"), exclusion("election"), bank()}
	fmt.Println("running")
	io.Copy(io.Discard, os.Stdin)
	stopping.Store(true)
	workers.Wait()
	for _, verify := range checks {
		verify()
	}
}
