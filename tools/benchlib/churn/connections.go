// SPDX-License-Identifier: Apache-2.0

// Opens and counts the connections of a visit.
package main

import (
	"context"
	"net"

	"github.com/nats-io/nats.go"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"ringpost"
)

// Dial opens a connection that ends with the visit at the latest, and in half of the cases by a reset.
func (v *visit) Dial(network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: connectTimeout}
	conn, err := dialer.DialContext(v.ctx, network, address)
	if err != nil {
		return nil, err
	}
	count("connections", 1)
	if oneIn(2) {
		conn.(*net.TCPConn).SetLinger(0)
	}
	context.AfterFunc(v.ctx, func() { conn.Close() })
	return conn, nil
}

func (v *visit) natsOptions(user string) []nats.Option {
	return []nats.Option{nats.Secure(tlsConfig), nats.UserInfo(user, *password), nats.SetCustomDialer(v),
		nats.Name(v.name), nats.Timeout(connectTimeout)}
}

func (v *visit) connectNATS(user string) (*nats.Conn, error) {
	quiet := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	return nats.Connect(anyNode().anyNATS(), append(v.natsOptions(user), nats.NoReconnect(), quiet)...)
}

func (v *visit) connectSDK() (*ringpost.Client, error) {
	return ringpost.Connect(anyNode().anyNATS(), v.natsOptions("app")...)
}

// withEtcd logs in to the etcd API for the time of a function.
func (v *visit) withEtcd(user string, use func(*clientv3.Client) error) error {
	dial := grpc.WithContextDialer(func(_ context.Context, address string) (net.Conn, error) { return v.Dial("tcp", address) })
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{anyNode().etcd}, TLS: tlsConfig, Context: v.ctx,
		Username: user, Password: *password, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{dial}})
	if err != nil {
		return err
	}
	defer client.Close()
	return use(client)
}
