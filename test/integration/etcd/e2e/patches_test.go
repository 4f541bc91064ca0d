// SPDX-License-Identifier: Apache-2.0

// The functions that the patches in test_e2e.py call.

package e2e

import (
	"fmt"
	"time"
)

func onMember(cx ctlCtx, name string) ctlCtx {
	for _, p := range cx.epc.procs {
		if p.Config().name == name {
			cx.epc = &etcdProcessCluster{cfg: cx.epc.cfg, procs: []etcdProcess{p}}
		}
	}
	return cx
}

func waitForWatchers(cx ctlCtx, number int) {
	request := cURLReq{endpoint: "/metrics", expected: fmt.Sprint("etcd_debugging_mvcc_watcher_total ", number)}
	for end := time.Now().Add(2 * time.Minute); cURLGet(cx.epc, request) != nil; time.Sleep(200 * time.Millisecond) {
		if time.Now().After(end) {
			cx.t.Fatal("the watches have not started")
		}
	}
}

func staysTrue(condition func() bool) bool {
	for end := time.Now().Add(2 * time.Second); condition(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			return true
		}
	}
	return false
}
