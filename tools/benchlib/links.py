# SPDX-License-Identifier: Apache-2.0
"""Measures the throughput between two nodes with k = 1, 2 and 4 links.

First, the simulator (sim_links) runs all shards in one thread and counts each shard's work for a message. That
result does not depend on the number of CPUs. Then two real nodes with four shards each (links_load) run on this
machine. The source puts messages on queues that the sink dispatches and consumes, and the sink checks that each
queue's messages arrive once and in order. The values of k are interleaved, and each result is the median of all runs.
"""
import json
import os
import statistics
import subprocess
import tempfile
import time
import uuid
from pathlib import Path

from ports import free_port

from . import common
from .common import Failed

KS, QUEUES = (1, 2, 4), 32
# Maps the message size in bytes to the number of messages in flight.
SIZES = {64: 2048, 16384: 512}
PORTS = {
    "vhost": ("Ringpost TCP, vhost/virtio-user", "net_vhost0,iface={}", "net_virtio_user0,path={}"),
    "memif": ("Ringpost TCP, memif", "net_memif0,role=server,bsize=2048,rsize=11,socket={}",
              "net_memif0,role=client,bsize=2048,rsize=11,socket={}"),
    "none": ("kernel sockets over loopback", None, None),
}


class Pair:
    """The source and the sink process, with a configuration file for each."""

    def __init__(self, build, folder, port, k):
        self.program = str(Path(build) / "tools/load/links_load")
        self.folder, clients = Path(folder), [free_port(), free_port()]
        secret, cluster = self.folder / "secret", uuid.uuid4()
        secret.write_text(os.urandom(32).hex())
        secret.chmod(0o600)
        for i in range(2):
            device = PORTS[port][1 + i]
            lines = [
                f"node: {uuid.uuid4()}", f"cluster: {cluster}", "log_level: warning",
                f"listen_client_urls: http://127.0.0.1:{clients[i]}",
                "initial_advertise_peer_urls: " + ",".join(f"http://127.0.0.1:{c}" for c in clients),
                # Ten threads share the CPUs, so a spinning shard would take time from a working shard.
                "shards: {idle: adaptive, idle_spin_us: 0, cpus: \"0,1,0,1\"}",
                "dpdk: {hugepages: off, memory_mib: 768}",
                f"links: {{listen: {free_port() if not device else 7400}, secret_file: {secret}, per_peer: {k}}}",
            ]
            if device:
                lines += ["ports:", f"  - device: \"{device.format(self.folder / 'port.sock')}\"",
                          f"    ipv4: 10.77.0.{i + 1}/24"]
            (self.folder / f"{i}.yml").write_text("\n".join(lines) + "\n")

    def run(self, size, in_flight, ms):
        words = [[self.program, "sink", str(QUEUES), str(size)],
                 [self.program, "source", str(QUEUES), str(size), str(in_flight), str(ms)]]
        programs = [subprocess.Popen([*w, "--config", str(self.folder / f"{i}.yml")], stdout=subprocess.PIPE, text=True)
                    for i, w in enumerate(words)]
        try:
            source = json.loads(programs[1].communicate(timeout=60 + ms / 500)[0])
            sink = json.loads(programs[0].communicate(timeout=60)[0])
        finally:
            for p in programs:
                if p.poll() is None:
                    p.kill()
                    p.wait()
        if source["failed"] or sink["faults"] or source["grpc_fallback"]:
            raise Failed(f"messages failed, were reordered or used the gRPC fallback: {source} {sink}")
        return figures(size, source, sink)


def figures(size, source, sink):
    rate = source["messages"] / source["ns"] * 1e9
    # Each process's CPU time is divided by the messages that this process counted.
    sent = max(source["streamed"], 1)
    return {
        "rate": rate,
        "mbit": rate * size * 8 / 1e6,
        "cpu_ns": source["cpu_ns"] / source["messages"] + sink["cpu_ns"] / sink["messages"],
        "cpus": source["cpu_ns"] / source["ns"] + sink["cpu_ns"] / max(sink["ns"], 1),
        "source_shard_ns": source["shard_ns_max"] / sent,
        "sink_shard_ns": sink["shard_ns_max"] / sink["messages"],
        "source_control_ns": source["control_ns"] / sent,
        "sink_control_ns": sink["control_ns"] / sink["messages"],
        "retransmitted": 100 * (source["retransmitted"] + sink["retransmitted"]) / max(source["segments"] + sink["segments"], 1),
        "redirected": 100 * (source["redirected"] + sink["redirected"]) / max(source["segments"] + sink["segments"], 1),
        "sleeps": source["sleeps"] / source["ns"] * 1e9 + sink["sleeps"] / max(sink["ns"], 1) * 1e9,
    }


def measure(o, port, size):
    results = {k: [] for k in KS}
    for _ in range(o.runs):
        for k in KS:
            with tempfile.TemporaryDirectory(prefix="rpbench-") as folder:
                results[k].append(Pair(o.build, folder, port, k).run(size, SIZES[size], o.ms))
            print(f"{port} {size} B k={k}: " + ", ".join(f"{n} {v:.1f}" for n, v in results[k][-1].items()), flush=True)
    return results


def cell(rows, name, scale=1.0, digits=None):
    values = sorted(r[name] / scale for r in rows)
    digits = digits or (1 if values[-1] < 100 else 0)
    return f"{statistics.median(values):,.{digits}f} ({values[0]:,.{digits}f} to {values[-1]:,.{digits}f})"


def table(port, size, results):
    lines = [f"**{PORTS[port][0]}, messages of {size:,} B, {SIZES[size]:,} in flight**", "",
             "| k | messages per second, thousands | Mbit/s | CPUs in use | CPU time per message, µs | "
             "busiest shard: source | sink | control thread: source | sink | shards' sleeps per second, thousands |",
             "|---|---|---|---|---|---|---|---|---|---|"]
    for k in KS:
        r = results[k]
        lines.append("| %d | %s |" % (k, " | ".join([
            cell(r, "rate", 1e3), cell(r, "mbit"), cell(r, "cpus"), cell(r, "cpu_ns", 1e3),
            *(f"{statistics.median(x[name] for x in r) / 1e3:.2f}" for name in (
                "source_shard_ns", "sink_shard_ns", "source_control_ns", "sink_control_ns")),
            f"{statistics.median(x['sleeps'] for x in r) / 1e3:.0f}"])))
    return lines + [""]


def simulated(o, size):
    """Returns the table of the simulator, which measures each shard's work for a message in one thread."""
    count = 40000 if size < 1000 else 6400
    out = subprocess.run([str(Path(o.build) / "test" / "sim" / "sim_links"), "--size", str(size), "--messages",
                          str(count), "--runs", str(o.runs)], stdout=subprocess.PIPE, text=True, check=False)
    if out.returncode:
        raise Failed("sim_links failed")
    rows = [json.loads(line) for line in out.stdout.splitlines()]
    lines = [f"**Simulated in one thread, messages of {size:,} B**", "",
             "| k | busiest shard, µs per message | with a CPU for each shard: messages per second, thousands | Mbit/s | "
             "all eight shards, µs |",
             "|---|---|---|---|---|"]
    for k in KS:
        r = [x for x in rows if x["k"] == k]
        busiest = statistics.median(x["busiest_ns"] for x in r)
        lines.append(f"| {k} | {cell(r, 'busiest_ns', 1e3, 2)} | {1e6 / busiest:,.0f} | {size * 8e3 / busiest:,.0f} | "
                     f"{cell(r, 'all_ns', 1e3, 1)} |")
    print("\n".join(lines), flush=True)
    return lines + [""]


def add_arguments(parser):
    parser.add_argument("--runs", type=int, default=3, help="runs of each measurement (default 3)")
    parser.add_argument("--ms", type=int, default=3000, help="duration of each run in milliseconds (default 3000)")
    parser.add_argument("--ports", default="vhost,memif,none", help="ports to use; none means kernel sockets (default all)")
    parser.add_argument("--sizes", default="64,16384", help="message sizes, from 64 and 16384 (default both)")
    parser.add_argument("--build", metavar="DIR", help="use this build folder instead of building a release")
    parser.add_argument("--smoke", action="store_true", help="only check that the benchmark works, with one short run")


def run(o):
    # Meson sets this variable for tests. malloc would then touch all reserved memory, over 1 GiB for each shard.
    os.environ.pop("MALLOC_PERTURB_", None)
    if o.smoke:
        o.runs, o.ms, o.ports, o.sizes = 1, 500, "vhost", "64"
    o.build = o.build or common.build()
    lines = [f"{time.strftime('%Y-%m-%d')}, {common.processor()}, initial load average {os.getloadavg()[0]:.0f}. "
             f"Each result is the median of {o.runs} runs of {o.ms / 1000:g} s, with the minimum and the maximum.", ""]
    for size in map(int, o.sizes.split(",")) if not o.smoke else ():
        lines += simulated(o, size)
    for port in o.ports.split(","):
        for size in map(int, o.sizes.split(",")):
            lines += table(port, size, measure(o, port, size))
    common.report(o, "\n".join(lines))
    return 0
