#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests etcd compatibility by running etcd's own end-to-end suite against a single ringpostd.

usage: run.py BINARIES [--work FOLDER] [--run REGEX] [--reference] [--raft] [--results FILE]

The suite comes from Debian's golang-etcd-server-dev (etcd 3.4). It is patched to use one node and to expect
ringpostd's version and the /health text of etcd 3.5. --reference runs a real etcd instead. --raft gives the nodes a
data_dir, and gives three members to every test that lets the suite set up its cluster. A line of expected_raft.txt then
overrides expected.txt. Each test runs in its own process, so a hanging test does not affect the others.

A test that expected.txt lists as passing must pass. An unexpected pass is only reported. The exit status is 77 if Go
or the suite is missing.
"""
import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time

HERE = os.path.dirname(os.path.abspath(__file__))
SOURCES = "/usr/share/gocode"
SUITE = "go.etcd.io/etcd/tests/e2e"
TEST_S = 300
# The etcd version that ringpostd reports.
VERSION = "3.6.0"
EXPECTED = os.path.join(HERE, "expected.txt")


def skip(reason):
    print(f"SKIP: {reason}")
    sys.exit(77)


# Patches for the behaviour of later etcd versions, as (file, old text, new text).
LATER = [
    ("metrics_test.go", "version.Version", "serverVersion"),
    ("v3_cipher_suite_test.go", "version.Version", "serverVersion"),
    ("metrics_test.go", '`{"health":"true"}`', "healthyText"),
    ("ctl_v3_alarm_test.go", '`{"health":"false"}`', "unhealthyText"),
]
# Ringpost refuses an empty password, which the suite gives to the user of a certificate.
PASSWORDS = [("ctl_v3_auth_test.go", '"User example.com created", []string{""})', '"User example.com created", []string{"pass"})')]
# The suite's time limits suit an idle machine. These patches extend the limits, and replace a sleep by a condition.
PATIENT = [
    ("ctl_v3_test.go", "timeout := ret.getTestTimeout()", "timeout := 8 * ret.getTestTimeout()"),
    ("ctl_v3_auth_no_proxy_test.go", "time.After(60 * time.Second)", "time.After(280 * time.Second)"),
    *((file, f"time.After({limit})", "time.After(time.Minute)") for file in ("ctl_v3_elect_test.go", "ctl_v3_lock_test.go")
      for limit in ("2 * time.Second", "time.Second")),
    ("v3_curl_maxstream_test.go", "time.Sleep(3 * time.Second)", "waitForWatchers(cx, number)"),
    ("v3_curl_maxstream_test.go", "timeout: 5}", "timeout: 60}"),
    # The suite looks for its own leaked goroutines only once, and can catch a finalizer that is about to end.
    ("main_test.go", "testutil.CheckLeakedGoroutine()", "staysTrue(testutil.CheckLeakedGoroutine)"),
]
# Unless a test asks for a quorum, the suite starts one member and reads serializably. These patches give three members
# to all tests except those that expect the counters or the ids of a single member. etcdctl saves from one endpoint only,
# an alarm names the member that received the write, and the third member occupies the port that the tests give out.
THREE = [
    ("ctl_v3_test.go", "\tif !ret.quorum {", """\tif !strings.HasPrefix(t.Name(), "TestV3Metrics") && t.Name() != "TestCtlV3GetFormat" {
		ret.quorum, ret.cfg.clusterSize = true, 3
	}
	if !ret.quorum {"""),
    ("ctl_v3_snapshot_test.go", 'cx.PrefixArgs(), "snapshot", "save"', 'cx.prefixArgs(cx.epc.EndpointsV3()[:1]), "snapshot", "save"'),
    ("ctl_v3_member_test.go", "etcdProcessBasePort+11", "etcdProcessBasePort+21"),
    ("ctl_v3_auth_test.go", "etcdProcessBasePort+11", "etcdProcessBasePort+21"),
    ("ctl_v3_alarm_test.go", 'ctlV3Put(cx, "2nd_test"', 'ctlV3Put(onMember(cx, memberList.Members[0].Name), "2nd_test"'),
]
LATER_GO = """package e2e

import (
	"fmt"
	"os"
	"time"

	"go.etcd.io/etcd/version"
)

var (
	serverVersion = version.Version
	healthyText   = `{"health":"true"}`
	unhealthyText = `{"health":"false"}`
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

func init() {
	if v := os.Getenv("RINGPOST_VERSION"); v != "" {
		serverVersion = v
		healthyText = `{"health":"true","reason":""}`
		unhealthyText = `{"health":"false","reason":"ALARM NOSPACE"}`
	}
}
"""


def overlay_write(folder, raft):
    """Writes a Go overlay with the patches, and returns its path. Without `raft`, every cluster has one node."""
    where = os.path.join(SOURCES, "src", SUITE)
    overlay = {}
    for name in sorted(os.listdir(where)):
        text = open(os.path.join(where, name), encoding="utf-8").read()
        changed = text if raft else re.sub(r"(clusterSize:\s*)3\b", r"\g<1>1", text)
        for file, wants, shall in LATER + PASSWORDS + PATIENT + (THREE if raft else []):
            if file == name:
                assert wants in changed, f"{file} has no {wants}"
                changed = changed.replace(wants, shall)
                if "version." not in changed:
                    changed = re.sub(r'\n\t"go.etcd.io/etcd/version"', "", changed)
        if changed != text:
            overlay[os.path.join(where, name)] = os.path.join(folder, name)
            with open(os.path.join(folder, name), "w", encoding="utf-8") as f:
                f.write(changed)
    overlay[os.path.join(where, "later_test.go")] = os.path.join(folder, "later_test.go")
    with open(os.path.join(folder, "later_test.go"), "w", encoding="utf-8") as f:
        f.write(LATER_GO)
    path = os.path.join(folder, "overlay.json")
    with open(path, "w", encoding="utf-8") as f:
        json.dump({"Replace": overlay}, f)
    return path


def build(folder, raft):
    program = os.path.join(folder, "e2e-raft.test" if raft else "e2e.test")
    if os.path.exists(program) and os.path.getmtime(program) > os.path.getmtime(__file__):
        return program
    go = "/usr/lib/go-1.19/bin/go" if os.path.exists("/usr/lib/go-1.19/bin/go") else shutil.which("go")
    env = dict(os.environ, GO111MODULE="off", GOPATH=SOURCES, GOFLAGS="",
               GOCACHE=os.path.join(folder, "go-cache"), GOTOOLCHAIN="local")
    r = subprocess.run([go, "test", "-vet=off", "-p", "2", "-c", "-overlay", overlay_write(folder, raft), "-o", program,
                        SUITE], env=env, capture_output=True, text=True, timeout=900, check=False)
    if r.returncode != 0:
        skip(f"the suite does not build: {r.stderr.strip()[-500:]}")
    return program


def programs(folder, reference):
    """Creates the folder with `etcd` and `etcdctl` that the suite expects."""
    bin_dir = os.path.join(folder, "bin-reference" if reference else "bin")
    shutil.rmtree(bin_dir, ignore_errors=True)
    os.makedirs(bin_dir)
    if reference:
        path = os.path.join(bin_dir, "etcd")
        with open(path, "w", encoding="utf-8") as f:
            f.write(f'#!/bin/sh\n: > "$RINGPOST_PIDS/$$"\nexec {shutil.which("etcd")} "$@"\n')
        os.chmod(path, 0o755)
    else:
        os.symlink(os.path.join(HERE, "etcd"), os.path.join(bin_dir, "etcd"))
    os.symlink(shutil.which("etcdctl"), os.path.join(bin_dir, "etcdctl"))
    return bin_dir


def end_servers(folder):
    """Kills the servers that a failed test left running. Each server has recorded its pid in `folder`."""
    for pid in os.listdir(folder):
        try:
            command = open(f"/proc/{pid}/cmdline", encoding="utf-8").read()
            if "ringpostd" in command or "etcd" in command:
                os.kill(int(pid), signal.SIGKILL)
        except (FileNotFoundError, ProcessLookupError):
            pass


def own_network():
    """Returns a command prefix for a private network namespace, if permitted. The suite uses fixed ports."""
    if os.geteuid() != 0 or not shutil.which("unshare") or not shutil.which("ip"):
        return []
    return ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]


def run_one(program, name, bin_dir, log):
    """Runs one test. Returns "pass", "fail", "skip" or "timeout", and the duration in seconds."""
    work = tempfile.mkdtemp(prefix="e2e-")
    pids = os.path.join(work, "pids")
    os.mkdir(pids)
    env = dict(os.environ, TMPDIR=work, RINGPOST_PIDS=pids)
    start = time.monotonic()
    p = subprocess.Popen(
        [*own_network(), program, f"-test.run=^{name}$", "-test.v", f"-test.timeout={TEST_S}s", "-bin-dir", bin_dir,
         "-cert-dir", os.path.join(SOURCES, "src/go.etcd.io/etcd/integration/fixtures")],
        cwd=os.path.join(SOURCES, "src", SUITE), env=env, stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT, start_new_session=True)
    try:
        out = p.communicate(timeout=TEST_S + 15)[0].decode(errors="replace")
    except subprocess.TimeoutExpired:
        os.killpg(p.pid, 9)
        out = p.communicate()[0].decode(errors="replace")
    end_servers(pids)
    if os.path.exists(os.path.join(work, "servers.log")):
        out += open(os.path.join(work, "servers.log"), encoding="utf-8").read()
    shutil.rmtree(work, ignore_errors=True)
    took = time.monotonic() - start
    if f"--- SKIP: {name}" in out or "no tests to run" in out:
        result = "skip"
    elif p.returncode == 0 and f"--- PASS: {name}" in out:
        result = "pass"
    else:
        result = "timeout" if "panic: test timed out" in out or took > TEST_S else "fail"
    if result != "pass":
        with open(os.path.join(log, name + ".log"), "w", encoding="utf-8") as f:
            f.write(out)
    return result, took


def expected(path):
    """Reads a file of expectations as {test name: (outcome, reason)}."""
    out = {}
    for line in open(path, encoding="utf-8"):
        parts = line.split("#")[0].split(maxsplit=2)
        if len(parts) >= 2:
            out[parts[1]] = (parts[0], parts[2].strip() if len(parts) > 2 else "")
    return out


def main():
    a = argparse.ArgumentParser()
    a.add_argument("binaries")
    a.add_argument("--work", type=os.path.abspath, default=os.path.join(tempfile.gettempdir(), "ringpost-e2e"))
    a.add_argument("--run", default=".")
    a.add_argument("--reference", action="store_true")
    a.add_argument("--raft", action="store_true")
    a.add_argument("--results")
    args = a.parse_args()
    if not shutil.which("go") or not os.path.isdir(os.path.join(SOURCES, "src", SUITE)):
        skip("golang-go or golang-etcd-server-dev is not installed")
    for p in ["etcdctl", "openssl", "curl"] + (["etcd"] if args.reference else []):
        if not shutil.which(p):
            skip(f"{p} is not installed")
    os.makedirs(args.work, exist_ok=True)
    program = build(args.work, args.raft)
    bin_dir = programs(args.work, args.reference)
    os.environ["RINGPOST_APP"] = os.path.abspath(args.binaries)
    os.environ["RINGPOST_PATH"] = os.environ["PATH"]
    if not args.reference:
        os.environ["RINGPOST_VERSION"] = VERSION
    log = os.path.join(args.work, "log-reference" if args.reference else "log")
    os.makedirs(log, exist_ok=True)
    names = subprocess.run([program, "-test.list", args.run], capture_output=True, text=True,
                           cwd=os.path.join(SOURCES, "src", SUITE), check=True).stdout.split("\n")
    said = {} if args.reference else expected(EXPECTED)
    if args.raft:
        os.environ["RINGPOST_RAFT"] = "1"
        said.update(expected(os.path.join(HERE, "expected_raft.txt")))
    results, worse, better = {}, [], []
    for name in filter(lambda n: re.match(r"Test\w+$", n), names):
        if said.get(name, ("", ""))[0] == "skip":
            continue
        result, took = run_one(program, name, bin_dir, log)
        results[name] = result
        print(f"{result:7} {name} {took:.1f} s", flush=True)
        if said.get(name, ("", ""))[0] == "pass" and result != "pass":
            worse.append(name)
        if said.get(name, ("", ""))[0] == "fail" and result == "pass":
            better.append(name)
    if args.results:
        with open(args.results, "w", encoding="utf-8") as f:
            json.dump(results, f, indent=1)
    counts = {r: list(results.values()).count(r) for r in ("pass", "fail", "timeout", "skip")}
    print(", ".join(f"{n} {r}" for r, n in counts.items()))
    for name in better:
        print(f"passes, although expected.txt lists it as failing: {name}")
    for name in worse:
        print(f"FAIL {name}: see {os.path.join(log, name)}.log")
    return 1 if worse else 0


sys.exit(main())
