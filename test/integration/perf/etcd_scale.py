#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that one ringpostd can serve many etcd clients.

    etcd_scale.py BINARIES ETCD_LOAD [--full] [--only NAME,...] [--page FILE]

  scale   With many connections, watches and leases, nothing is lost and memory stays bounded.
  stuck   A client that never reads does not delay the events of the other clients.
  churn   Memory does not grow while connections open and close.
  perf    `etcdctl check perf` passes at each load at which etcd passes (only with --full).

The default is a short version of about 15 seconds. --full uses larger loads. --page writes the results to a Markdown
file. With --full, the page and `perf` also measure etcd if it is installed.
"""
import argparse
import datetime
import json
import os
import platform
import re
import shutil
import statistics
import subprocess
import sys
import tempfile

sys.path[:0] = [os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", f) for f in ("harness", "etcd")]
from gateway_server import Server, free_port, ringpost
from stalls import Stalls

MIB = 1024.0
RSS_MAX_MIB = 1024
# The largest allowed slowdown from one stuck client. --full compares the p99 latency, as the median over several pairs
# of runs. In the short run a single stall decides the p99, so that run compares the median latency and the CPU time.
RATIO_MAX, RATIO_SHORT_MAX = 1.2, 3.0
GROWTH_MAX = 0.02
SCALE = {"connections": 1000, "watches": 10000, "leases": 50000, "rate": 500, "seconds": 30}
SCALE_SHORT = {"connections": 200, "watches": 2000, "leases": 10000, "rate": 200, "seconds": 4}
FAN_OUT = {"connections": 1000, "rate": 10, "seconds": 10}
FAN_OUT_SHORT = {"connections": 200, "rate": 20, "seconds": 3}
CHURN, CHURN_SHORT = (20000, 100000), (8000, 8000)
PAIRS = 5
LOADS = "s", "m", "l"
# etcd keeps its files on tmpfs if possible.
TMPFS = "/dev/shm"


class Failed(Exception):
    pass


def etcd():
    port, peer = free_port(), free_port()
    return Server("etcd", lambda d: [
        "etcd", "--data-dir", os.path.join(d, "data"), "--listen-client-urls", f"http://127.0.0.1:{port}",
        "--advertise-client-urls", f"http://127.0.0.1:{port}", "--listen-peer-urls", f"http://127.0.0.1:{peer}",
        "--initial-advertise-peer-urls", f"http://127.0.0.1:{peer}",
        "--initial-cluster", f"default=http://127.0.0.1:{peer}", "--log-level", "error"], port)


def memory(server):
    """Returns the server's current and peak resident memory in MiB."""
    text = open(f"/proc/{server.process.pid}/status", encoding="ascii").read()
    return tuple(int(re.search(rf"^{name}:\s+(\d+)", text, re.M)[1]) / MIB for name in ("VmRSS", "VmHWM"))


def cpu_s(server):
    """Returns the server's user and system CPU time in seconds."""
    fields = open(f"/proc/{server.process.pid}/stat", encoding="ascii").read().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def overloaded():
    """Returns True if other programs load the machine so much that latencies are meaningless."""
    return os.getloadavg()[0] > 2 * os.cpu_count()


class Run:
    def __init__(self, args):
        self.args, self.faults, self.rows = args, [], []
        self.starts = {"ringpostd": lambda: ringpost(args.binaries)}
        if args.full and (args.page or "perf" in args.only) and shutil.which("etcd"):
            self.starts["etcd"] = etcd

    def load(self, server, mode, **options):
        argv = [self.args.load, f"127.0.0.1:{server.port}", mode]
        for name, value in options.items():
            argv += [name, str(value)]
        p = subprocess.run(argv, capture_output=True, text=True, timeout=900, check=False)
        if p.returncode != 0:
            raise Failed(f"{' '.join(argv[2:])}: status {p.returncode}: {p.stdout}{p.stderr}")
        return json.loads(p.stdout)

    def want(self, what, holds, who="ringpostd"):
        """Prints the result of a check. Only a failure of ringpostd fails the test."""
        print(f"{who}: {what}{'' if holds else ': FAILED'}", flush=True)
        if not holds and who == "ringpostd":
            self.faults.append(what)

    def with_server(self, who, action):
        """Starts a server and returns the result of action(server), or None if etcd failed under the load."""
        server = self.starts[who]()
        try:
            return action(server)
        except Failed as e:
            if who == "ringpostd":
                raise
            print(f"{who}: {e}", flush=True)
            self.rows.append(f"| {who} | failed under the load: {str(e).strip().rpartition(': etcd_load: ')[2]} |")
            return None
        finally:
            status = server.stop()
            if who == "ringpostd" and status != 0:
                self.faults.append(f"ringpostd ended with status {status}")

    def scale(self):
        options = SCALE if self.args.full else SCALE_SHORT
        self.rows.append("\n## " + ", ".join(f"{options[n]:,} {n}" for n in ("connections", "watches", "leases")) +
                         f"\n\n`etcd_load ADDRESS scale {' '.join(f'{k} {v}' for k, v in options.items())}`: all are open while "
                         "puts are made, each seen by one watch, and all leases are renewed three times a minute.\n\n"
                         "| server | resident at start | peak | connect s | watches s | grants/s | put p50 / p99 ms | event p99 ms "
                         "| leases lost |\n|---|---|---|---|---|---|---|---|---|")

        def action(server):
            start = memory(server)[0]
            r = self.load(server, "scale", **options)
            return start, memory(server)[1], r
        for who in self.starts:
            got = self.with_server(who, action)
            if not got:
                continue
            start, most, r = got
            self.want(f"{r['connections']} connections, {r['watches']} watches, {r['leases']} leases: {most:.0f} MiB, "
                      f"put p99 {r['put_p99_ms']:.1f} ms, {r['leases_lost']} leases lost",
                      most < RSS_MAX_MIB and r["leases_lost"] == 0, who)
            self.rows.append(f"| {who} | {start:.0f} MiB | {most:.0f} MiB | {r['connect_s']:.2f} | {r['watch_s']:.2f} | "
                             f"{r['leases'] / max(r['grant_s'], 0.01):,.0f} | {r['put_p50_ms']:.2f} / {r['put_p99_ms']:.2f} | "
                             f"{r['event_p99_ms']:.2f} | {r['leases_lost']} |")

    def stuck(self):
        options = FAN_OUT if self.args.full else FAN_OUT_SHORT
        pairs = PAIRS if self.args.full else 1
        self.rows.append(f"\n## One stuck reader among {options['connections']:,}\n\n"
                         f"`etcd_load ADDRESS fanout {' '.join(f'{k} {v}' for k, v in options.items())} stuck 0|1`, in turn. Each put "
                         f"goes to all {options['connections']:,} watches; the stuck client's windows are open and its socket is never "
                         "read; it first receives 16 MB of events of its own.\n\n| server | event p99 ms, without and with, each pair | "
                         "median of the ratios | server CPU ms per put, including setup | median of the ratios | "
                         "resident |\n|---|---|---|---|---|---|")
        for who in self.starts:
            def once(server, n):
                before = cpu_s(server)
                with Stalls() as stalls:
                    r = self.load(server, "fanout", **options, stuck=n)
                return (r["event_p99_ms"], (cpu_s(server) - before) / r["puts"] * 1000, r["event_p50_ms"],
                        stalls.longest_s * 1000)

            def action(server):
                return [[once(server, n) for n in (0, 1)] for _ in range(pairs)], memory(server)[1]
            got = self.with_server(who, action)
            if not got:
                continue
            runs, most = got
            ratio, work = (statistics.median(b[i] / max(a[i], 0.001) for a, b in runs) for i in (0, 1))
            busy = overloaded()
            # On an overloaded machine, compare the server's CPU time instead of the latency.
            if self.args.full:
                holds = (work if busy else ratio) <= RATIO_MAX
            else:
                (without, stuck), = runs
                print(f"{who}: the median event takes {without[2]:.1f} ms, then {stuck[2]:.1f} ms; the machine stalled for "
                      f"{stuck[3]:.1f} ms")
                holds = work <= RATIO_SHORT_MAX and (busy or stuck[2] <= RATIO_SHORT_MAX * without[2] + stuck[3])
            self.want(f"one stuck reader among {options['connections']}: p99 of the others {ratio:.2f} times, the server's "
                      f"CPU time per put {work:.2f} times{', on an overloaded machine' if busy else ''}", holds, who)
            self.rows.append(f"| {who} | {', '.join(f'{a[0]:.0f} {b[0]:.0f}' for a, b in runs)} | {ratio:.2f} | "
                             f"{', '.join(f'{a[1]:.1f} {b[1]:.1f}' for a, b in runs)} | {work:.2f} | {most:.0f} MiB |")

    def churn(self):
        first, then = CHURN if self.args.full else CHURN_SHORT
        self.rows.append(f"\n## {then:,} short-lived connections\n\n`etcd_load ADDRESS churn connections 64 total N`: {first:,} "
                         f"first, then {then:,}. A quarter each ends after a call, with a watch and a lease stream open, with half "
                         "a preface, and as HTTP/1.1; half of them by a reset.\n\n| server | resident after the first | after the rest | growth "
                         "| connections/s |\n|---|---|---|---|---|")

        def action(server):
            self.load(server, "churn", connections=64, total=first)
            before = memory(server)[0]
            r = self.load(server, "churn", connections=64, total=then)
            return before, memory(server)[0], r["total"] / r["seconds"]
        for who in self.starts:
            got = self.with_server(who, action)
            if not got:
                continue
            before, after, rate = got
            growth = after / before - 1
            self.want(f"{then} connections: {before:.1f} MiB, then {after:.1f}", growth <= GROWTH_MAX, who)
            self.rows.append(f"| {who} | {before:.1f} MiB | {after:.1f} MiB | {growth * 100:+.1f} % | {rate:,.0f} |")

    def check_perf(self, server, load):
        """Runs `etcdctl check perf`, and returns whether it passed and its result lines."""
        p = subprocess.run(["etcdctl", "--endpoints", f"127.0.0.1:{server.port}", "check", "perf", "--load", load],
                           env=dict(os.environ, ETCDCTL_API="3"), capture_output=True, text=True, timeout=300, check=False)
        # A progress bar may precede the first result on its line.
        lines = [m[1].strip() for m in re.finditer(r"((?:PASS|FAIL)[^\r\n]*)", p.stdout + p.stderr)]
        return bool(lines) and lines[-1] == "PASS", lines[:-1]

    def perf(self):
        if not self.args.full:
            return
        if not shutil.which("etcdctl"):
            print("skipped: perf: etcdctl is not installed")
            return
        self.rows.append("\n## `etcdctl check perf`\n\nEach load for a minute, the servers in turn, on the same host as the client, up to the "
                         "first that etcd does not pass.\n\n"
                         "| load | server | result | output of etcdctl |\n|---|---|---|---|")
        for load in LOADS:
            passed = {}
            for who in reversed(list(self.starts)):
                passed[who], lines = self.with_server(who, lambda server: self.check_perf(server, load))
                self.want(f"check perf --load {load}: {'; '.join(lines)}", passed[who] or not passed.get("etcd", True), who)
                self.rows.append(f"| {load} | {who} | {'PASS' if passed[who] else 'FAIL'} | {'; '.join(lines)} |")
            if not passed.get("etcd", True):
                break

    def page(self, path):
        commit = subprocess.run(["git", "describe", "--always", "--dirty"], cwd=os.path.dirname(os.path.abspath(__file__)),
                                capture_output=True, text=True, check=False).stdout.strip()
        head = ["# Many etcd clients", "",
                "One `ringpostd` without a DPDK port, compared with etcd on tmpfs. The clients run on the same host.",
                "", "    test/integration/perf/etcd_scale.py build/app build/tools/load/etcd_load --full --page FILE", "",
                f"{datetime.date.today()}, commit {commit or 'unknown'}, {os.cpu_count()} CPUs, {platform.system()} "
                f"{'.'.join(platform.release().split('.')[:2])}, load average {os.getloadavg()[1]:.1f} from other work."]
        with open(path, "w", encoding="utf-8") as f:
            f.write("\n".join(head + self.rows) + "\n")


def main():
    p = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("binaries", type=os.path.abspath)
    p.add_argument("load", type=os.path.abspath)
    p.add_argument("--full", action="store_true")
    p.add_argument("--only", type=lambda s: s.split(","), default=["scale", "stuck", "churn", "perf"])
    p.add_argument("--page")
    args = p.parse_args()
    if os.access(TMPFS, os.W_OK):
        tempfile.tempdir = TMPFS
    # Meson sets this variable, which would make all reserved memory resident.
    os.environ.pop("MALLOC_PERTURB_", None)
    run = Run(args)
    try:
        for name in args.only:
            getattr(run, name)()
    except Failed as e:
        run.faults.append(str(e))
    if args.page:
        run.page(args.page)
    for fault in run.faults:
        print(f"FAIL {fault}")
    return 1 if run.faults else 0


if __name__ == "__main__":
    sys.exit(main())
