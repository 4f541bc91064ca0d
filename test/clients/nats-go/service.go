// SPDX-License-Identifier: Apache-2.0

// A service with the package micro, and its client. test_nats_applications.py describes the modes.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
)

func serve(nc *nats.Conn, name string) {
	service := must(micro.AddService(nc, micro.Config{Name: name, Version: "1.0.0"}))
	group := service.AddGroup(name)
	must(0, group.AddEndpoint("upper", micro.HandlerFunc(func(r micro.Request) {
		r.Respond(bytes.ToUpper(r.Data()), micro.WithHeaders(r.Headers()))
	})))
	must(0, group.AddEndpoint("fail", micro.HandlerFunc(func(r micro.Request) {
		r.Error("418", "no coffee", nil)
	})))
}

func call(nc *nats.Conn, name string) {
	for i := range 20 {
		data := bytes.Repeat([]byte("a"), i*50000)
		reply := must(nc.RequestMsg(&nats.Msg{Subject: name + ".upper", Data: data, Header: nats.Header{"Trace": {"7"}}}, time.Minute))
		check(bytes.Equal(reply.Data, bytes.ToUpper(data)) && reply.Header.Get("Trace") == "7", reply.Header)
	}
	reply := must(nc.Request(name+".fail", nil, time.Minute))
	check(reply.Header.Get(micro.ErrorCodeHeader) == "418" && reply.Header.Get(micro.ErrorHeader) == "no coffee", reply)
	_, err := nc.Request(name+".absent", nil, time.Minute)
	check(errors.Is(err, nats.ErrNoResponders), err)

	// Every instance answers a discovery request, so the request has several replies.
	replies := must(nc.SubscribeSync(nc.NewInbox()))
	must(0, nc.PublishRequest(must(micro.ControlSubject(micro.InfoVerb, name, "")), replies.Subject, nil))
	ids := map[string]bool{}
	for len(ids) < 2 {
		var info micro.Info
		must(0, json.Unmarshal(must(replies.NextMsg(time.Minute)).Data, &info))
		check(len(info.Endpoints) == 2 && !ids[info.ID], info)
		ids[info.ID] = true
	}
}
