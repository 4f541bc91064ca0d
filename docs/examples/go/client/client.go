// SPDX-License-Identifier: Apache-2.0

// Package client adds retries to etcd's Go client, for the example programs. The etcd client
// itself fails over between endpoints, and resumes a watch from the last revision it received.
package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	timeout    = 5 * time.Second
	retryDelay = 100 * time.Millisecond
)

// Connect returns a client for a comma-separated list of host:port.
func Connect(endpoints string) *clientv3.Client {
	etcd, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(endpoints, ","),
		// Keepalive pings detect a host that has vanished without closing the connection.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: timeout,
	})
	if err != nil {
		log.Fatal(err)
	}
	return etcd
}

// UUID returns a random UUID without dashes.
func UUID() string {
	var id [16]byte
	rand.Read(id[:])
	return fmt.Sprintf("%x", id)
}

// Put repeats a put until it succeeds, or fails for a reason that a retry cannot fix.
func Put(etcd *clientv3.Client, key, value string) error {
	return retry(func(ctx context.Context) error {
		_, err := etcd.Put(ctx, key, value)
		return err
	})
}

// Delete repeats a delete in the same way.
func Delete(etcd *clientv3.Client, key string) error {
	return retry(func(ctx context.Context) error {
		_, err := etcd.Delete(ctx, key)
		return err
	})
}

// Batch repeats a txn in the same way. The operations take effect entirely or not at all.
func Batch(etcd *clientv3.Client, ops []clientv3.Op) error {
	return retry(func(ctx context.Context) error {
		_, err := etcd.Txn(ctx).Then(ops...).Commit()
		return err
	})
}

// retryable reports whether err means that a node has failed or that a queue is full.
func retryable(err error) bool {
	code := status.Code(err)
	var etcdError rpctypes.EtcdError // the client converts the errors that have etcd's own texts
	if errors.As(err, &etcdError) {
		code = etcdError.Code()
	}
	switch code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted:
		return true
	}
	return errors.Is(err, context.DeadlineExceeded)
}

func retry(call func(context.Context) error) error {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := call(ctx)
		cancel()
		if !retryable(err) {
			return err
		}
		time.Sleep(retryDelay)
	}
}
