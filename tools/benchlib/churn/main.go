// SPDX-License-Identifier: Apache-2.0

// The short-lived clients of tools/soak, which compress a long time of use into one round.
//
//	churn [FLAGS] ETCD,NATS,NATS...
//
// Each argument has the addresses of one node. etcdctl's environment variables name the certificates. The program
// prints "running", makes its visits, waits for the end of its input, and prints its counts as JSON.
//
// A visit opens new connections, and uses names that the cluster has never seen. A fault may fail any visit, so the
// program only counts the failures.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	connectTimeout = 3 * time.Second
	visitTimeout   = 8 * time.Second
	visitsAtOnce   = 32
	patience       = 2 * time.Minute
)

// A kind of visit gets its share of all visits, in percent.
type kind struct {
	name  string
	share int
	run   func(*visit) error
}

var kinds = []kind{
	{"core", 59, (*visit).core},
	{"jobs", 5, (*visit).jobs},
	{"tasks", 3, (*visit).tasks},
	{"messages", 3, (*visit).messages},
	{"crashes", 2, (*visit).crash},
	{"streams", 1, (*visit).stream},
	{"refusals", 20, (*visit).refusal},
	{"leases", 2, (*visit).lease},
	{"watches", 2, (*visit).watch},
	{"users", 1, (*visit).user},
	{"http", 2, (*visit).http},
}

type node struct {
	etcd string
	nats []string
}

var (
	visits   = flag.Int("visits", 1000, "the number of visits")
	spread   = flag.Duration("spread", 0, "the shortest time for all visits")
	only     = flag.String("only", "", "make only visits of this kind")
	password = flag.String("password", "", "the password of the users root and app")

	nodes     []node
	tlsConfig *tls.Config
	padding   = []byte(strings.Repeat("x", 200_000))

	countsLock sync.Mutex
	counts     = map[string]int{}
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// count adds to a figure of the report, and returns the new sum.
func count(name string, amount int) int {
	countsLock.Lock()
	defer countsLock.Unlock()
	counts[name] += amount
	return counts[name]
}

func oneIn(n int) bool { return rand.N(n) == 0 }

func newName() string { return fmt.Sprintf("%016x", rand.Uint64()) }

// anyNode prefers the first node, whose memory the soak judges.
func anyNode() node {
	if oneIn(2) {
		return nodes[0]
	}
	return nodes[rand.N(len(nodes))]
}

func (n node) anyNATS() string { return n.nats[rand.N(len(n.nats))] }

// payload returns a body that is usually small.
func payload() []byte {
	if oneIn(1000) {
		return padding[:1+rand.N(len(padding))]
	}
	return padding[:1+rand.N(300)]
}

// insist repeats a step until it succeeds. Visits use it to remove what would never expire.
func insist(what string, step func(*visit) error) {
	for end := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		err := runVisit(step)
		if err == nil {
			return
		}
		if time.Now().After(end) {
			log.Fatalf("cannot %s: %v", what, err)
		}
	}
}

// A visit is the life of one application. Its connections close when its context ends.
type visit struct {
	ctx  context.Context
	name string
}

func runVisit(run func(*visit) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), visitTimeout)
	defer cancel()
	return run(&visit{ctx, newName()})
}

// queue returns a new queue, or one that lives for the whole soak and so sees ever new clients, groups and keys.
// The policies of tools/soak give the queues their durability.
func (v *visit) queue(purpose string) string {
	switch {
	case oneIn(8):
		return "churn-disk-" + purpose
	case oneIn(3):
		return "churn-" + purpose
	default:
		return "churn-" + v.name
	}
}

func makeVisits() {
	var deck []kind
	for _, k := range kinds {
		if *only == "" || *only == k.name {
			deck = append(deck, slices.Repeat([]kind{k}, k.share)...)
		}
	}
	if len(deck) == 0 {
		log.Fatalf("%q is no kind of visit; tools/benchlib/churn/main.go lists the kinds", *only)
	}
	rand.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })

	var running sync.WaitGroup
	slots, began := make(chan struct{}, visitsAtOnce), time.Now()
	for i := range *visits {
		time.Sleep(time.Until(began.Add(*spread / time.Duration(*visits) * time.Duration(i))))
		slots <- struct{}{}
		running.Go(func() {
			k := deck[i%len(deck)]
			count("visits of "+k.name, 1)
			if err := runVisit(k.run); err != nil {
				if count("failures of "+k.name, 1) == 1 {
					log.Printf("the first failure of %s: %v", k.name, err)
				}
			}
			<-slots
		})
	}
	running.Wait()
}

func main() {
	flag.Parse()
	for _, argument := range flag.Args() {
		addresses := strings.Split(argument, ",")
		nodes = append(nodes, node{addresses[0], addresses[1:]})
	}
	// The SDK would log each failure that a visit provokes.
	slog.SetDefault(slog.New(slog.DiscardHandler))
	log.SetOutput(os.Stderr)
	log.SetPrefix("churn: ")
	// Garbage collection and post-quantum key shares would take CPU time from the nodes.
	debug.SetGCPercent(800)
	tlsConfig = &tls.Config{RootCAs: x509.NewCertPool(), CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256},
		Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(os.Getenv("ETCDCTL_CERT"), os.Getenv("ETCDCTL_KEY")))}}
	tlsConfig.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("ETCDCTL_CACERT"))))

	stopLongJobs := startLongJobs()
	fmt.Println("running")
	makeVisits()
	io.Copy(io.Discard, os.Stdin)
	stopLongJobs()
	deleteMissingStreams()
	countsLock.Lock()
	fmt.Printf("%s\n", must(json.Marshal(counts)))
}
