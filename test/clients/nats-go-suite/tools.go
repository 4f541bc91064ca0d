// SPDX-License-Identifier: Apache-2.0

//go:build tools

// Package tools makes `go mod tidy` keep the modules that the tests of nats.go import.
package tools

import (
	_ "github.com/golang/protobuf/proto"
	_ "github.com/nats-io/jwt/v2"
	_ "github.com/nats-io/nats-server/v2/test"
	_ "github.com/nats-io/nats.go"
	_ "google.golang.org/protobuf/proto"
)
