// SPDX-License-Identifier: Apache-2.0

// Package test has the functions with which the tests of nats.go start a server.
package test

import "github.com/nats-io/nats-server/v2/server"

// DefaultTestOptions are the options that most tests copy and change.
var DefaultTestOptions = server.Options{Host: "127.0.0.1", Port: 4222}

// RunServer starts a node. It panics if Ringpost has no counterpart to an option.
func RunServer(options *server.Options) *server.Server {
	if options == nil {
		options = &DefaultTestOptions
	}
	return server.Start(options)
}

// RunServerWithConfig starts a node with the options in a configuration file of nats-server.
func RunServerWithConfig(path string) (*server.Server, *server.Options) {
	options := server.ReadConfig(path)
	return server.Start(options), options
}
