#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks ringperf's measurements and reports: tool.py RINGPERF SOURCE BINARIES PART

- latency: a one-second stall of the server shows in the corrected p99.9 but not in the raw p99.9. An unreachable
  rate fails, the search finds the server's capacity, and the reports match their schema and can be plotted.
- command_line: each mode has its own help, and a wrong command line gets a useful error.
- modes: tcp-crr works between two processes over memif, and txonly sends the frames of --txpkts.
- udp: the mode udp counts exactly the loss, duplicates and reordering that an impairment causes, waits for frames in
  flight, corrects for a stall, and sends the frames that the options describe.
- testpmd: the mode udp works through dpdk-testpmd with two queues and two lcores, also after `port stop`.
- all_modes: all TCP modes work over memif and over kernel sockets.
- shell: the testpmd commands work, and a command file stops at its first error.
- etcd: the etcd modes work against a ringpostd, and the grpc mode between two processes.
- queues: the modes that use libringpost work against two nodes, and on the shard of an embedded node.
- jobs: the mode job works across two nodes, and reports a failed job and a wrong response.
- nats: both NATS modes work through a nats-server.
"""
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, need, wait_until
from ports import free_port

RINGPERF, SOURCE, BINARIES = [os.path.abspath(a) for a in sys.argv[1:4]]
PART = sys.argv[4]
SOURCE = pathlib.Path(SOURCE)


class Stub:
    """A TCP echo server that can stall once for a second after `stall_at` seconds, or delay each reply by `each_s`."""

    def __init__(self, stall_at=None, each_s=0.0):
        self.stall_at, self.each_s = stall_at, each_s
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        while True:
            try:
                c, _ = self.listener.accept()
            except OSError:
                return
            c.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.serve, args=(c,), daemon=True).start()

    def serve(self, c):
        begin, stalled = time.monotonic(), self.stall_at is None
        with c:
            while True:
                try:
                    data = c.recv(65536)
                    if not data:
                        return
                    if not stalled and time.monotonic() - begin > self.stall_at:
                        stalled = True
                        time.sleep(1)
                    if self.each_s:
                        time.sleep(self.each_s)
                    c.sendall(data)
                except OSError:
                    return


def run(*words, status=0, timeout=60):
    r = subprocess.run([RINGPERF, *words], capture_output=True, text=True, timeout=timeout, check=False)
    assert status in (None, r.returncode), (words, r.returncode, r.stdout, r.stderr)
    return r


def check_verdict(r, v):
    """Checks that every operation completed, and that the verdict and the exit status match the figures. The rate
    itself is not required, because a short stall of the machine at the end of a run would miss it."""
    rate = v["rate"]
    assert rate["open"] == rate["lost"] == rate["wrong"] == 0, v
    assert rate["met"] or "ringperf: " not in r.stderr, r.stderr
    assert rate["met"] == (rate["achieved"] >= 0.99 * rate["wanted"]), rate
    assert v["good"] == rate["met"] and r.returncode == (0 if rate["met"] else 1), (r.returncode, v)


def result(*words):
    r = run(*words, "--json", status=None if "--rate" in words else 0)
    assert r.stdout.startswith("{"), (words, r.returncode, r.stdout, r.stderr)
    value = json.loads(r.stdout)
    check_verdict(r, value)
    return validated(value)


def validated(value):
    try:
        import jsonschema
        schema = json.loads((SOURCE / "docs/reference/schema/ringperf.schema.json").read_text())
        jsonschema.Draft202012Validator.check_schema(schema)
        jsonschema.Draft202012Validator(schema).validate(value)
    except ImportError:
        pass
    return value


def against(port, *more):
    return ["tcp-rr", "--peer", "127.0.0.1", "--port", str(port), "--idle", "adaptive", "--hugepages", "off", *more]


def latency():
    stub = Stub(stall_at=1.0)
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        files = {k: os.path.join(folder, k) for k in ("hgrm", "csv", "json-file")}
        words = [w for k, v in files.items() for w in ("--" + k, v)]
        v = result(*against(stub.port, "--rate", "600", "--seconds", "3", "--warmup-ms", "200", "--connect-s", "40", *words))
        corrected, raw = v["latency_us"]["corrected"], v["latency_us"]["raw"]
        print(f"  a stall: corrected p99.9 {corrected['p99.9'] / 1e6:.2f} s, raw {raw['p99.9'] / 1e6:.3f} s")
        assert corrected["p99.9"] > 0.9e6 and corrected["p90"] > 0.3e6, corrected
        assert raw["p99.9"] < 0.5e6 and raw["max"] > 0.9e6, raw
        assert v["rate"]["done"] >= 0.99 * 1800 and v["latency_us"]["of"] == "round trip", v
        assert v["latency_us"]["samples"] == v["rate"]["done"] and "p99.99" not in corrected, v["latency_us"]
        assert json.loads(pathlib.Path(files["json-file"]).read_text()) == v
        hgrm = pathlib.Path(files["hgrm"]).read_text()
        assert re.search(r"^ +Value +Percentile TotalCount 1/\(1-Percentile\)\n\n", hgrm), hgrm[:200]
        rows = [line.split() for line in hgrm.splitlines()[2:] if line and not line.startswith("#")]
        assert len(rows) > 20 and float(rows[-2][1]) < 0.9995 and float(rows[-1][1]) == 1 and int(rows[-1][2]) == v["rate"]["done"], rows[-3:]
        assert [float(r[0]) for r in rows] == sorted(float(r[0]) for r in rows)
        csv = pathlib.Path(files["csv"]).read_text().splitlines()
        assert csv[1] == "kind,at,corrected_us,raw_us,count,max_us" and len(csv) > 50, csv[:5]
        draw(folder, files)
    stub = Stub(each_s=0.005)
    r = run(*against(stub.port, "--rate", "1000", "--seconds", "0.5", "--connect-s", "1"), status=1)
    assert "NOT MET" in r.stdout and "of 1000/s" in r.stdout, r.stdout
    # Four halvings of 640/s are within the stub's capacity, and each gives a whole number of requests in 0.3 s.
    found = result(*against(stub.port, "--search", "640", "--search-steps", "6", "--seconds", "0.3", "--warmup-ms", "50",
                            "--connect-s", "1"))
    assert len(found["search"]) == 6 and found["rate"]["met"], found
    print(f"  the search: {[round(t['rate']) for t in found['search']]}, {found['rate']['wanted']:.0f}/s")
    assert 20 <= found["rate"]["wanted"] <= 200, found["rate"]


def draw(folder, files):
    plot = SOURCE / "tools" / "plot"
    try:
        subprocess.run(["/usr/bin/python3", "-c", "import matplotlib"], check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError):
        print("  matplotlib is not installed; skipped the plots")
        return
    png, svg = (os.path.join(folder, f"picture.{ending}") for ending in ("png", "svg"))
    subprocess.run(["/usr/bin/python3", str(plot), files["json-file"], files["hgrm"], "--raw", "-o", png, "-o", svg],
                   check=True, capture_output=True)
    assert pathlib.Path(png).read_bytes().startswith(b"\x89PNG")
    # Matplotlib's first two colours belong to the two runs, whatever number of curves each run has.
    picture = pathlib.Path(svg).read_text()
    assert "#1f77b4" in picture and "#ff7f0e" in picture and "#2ca02c" not in picture


def command_line():
    assert re.fullmatch(r"ringperf \d+\.\d+\.\d+ \(DPDK .*\)\n", run("--version").stdout)
    names = re.findall(r"^  ([a-z][a-z-]*) +[A-Z]", run("--help").stdout, re.M)
    assert {"io", "txonly", "transport", "jetstream"} <= set(names), names
    helps = {name: run(name, "--help").stdout for name in names}
    assert all(f"{name} [OPTION]" in text for name, text in helps.items()), helps
    assert [name for name, text in helps.items() if "--watchers" in text] == ["etcd-watch"]
    for words, text in (("tcp_rr", "did you mean tcp-rr?"), ("--nb-cores=2", "--nb-cores requires a DPDK port"),
                        ("tcp-rr --rtae=5", "did you mean --rate?"), ("mac", "did you mean macswap?"),
                        ("-l0-1", "unknown option -l; EAL arguments go before --"), ("--json=1", "--json takes no value"),
                        ("-i --total-num-mbufs=2048", "--help` lists the options"),
                        ("tcp-rr --watchers 5", "--watchers has no effect in the mode tcp-rr"),
                        ("tcp-rr --size 1", "expected BYTES from 16 to 1048576"), ("tcp-rr --size", "requires a value"),
                        ("job --serve --chunks 2", "give them to the requester"),
                        ("tcp-rr", "--peer is required"), ("txonly", "a port is required"),
                        ("-l 1-0 -- -i", "-l: invalid value 1-0"), ("--no-huge -- grpc", "takes no EAL arguments"),
                        ("--vdev net_ring0 -- txonly --txpkts 1000,1000", "exceed the MTU"),
                        ("udp --device net_ring0 --txpkts 59", "give at least 60 bytes"),
                        ("udp --device net_ring0 --rxq 2", "--rxq and --txq must be equal"),
                        ("udp --device net_ring0 --rxq 2 --txq 2 --flows 1", "raise --flows"),
                        ("udp --device net_ring0 --nb-cores 2", "--nb-cores exceeds"),
                        ("-l 0 -- udp --device net_ring0 --nb-cores 2 --rxq 2 --txq 2", "list more CPUs with -l"),
                        ("udp --device net_ring0 --portmask=0x2", "--portmask names a port that does not exist"),
                        ("udp --device net_ring0 --eth-peer=1,02:00:00:00:00:01", "--eth-peer names a port"),
                        ("udp --eth-peer=02:00:00:00:00:01", "expected PORT,MAC"), ("udp --impair drop=2", "--impair: invalid"),
                        ("macswap --device net_ring0 --flows 4", "without --tx-first"),
                        ("macswap --device net_ring0 --rate 4", "--rate has no effect"),
                        ("tcp-rr --peer 10.0.0.1 --rxd 512", "--rxd requires a DPDK port"),
                        ("tcp-rr --serve --device net_ring0 --ipv4 10.0.0.1 --rxq 2 --txq 2", "must be 1")):
        r = run(*words.split(), status=2)
        assert text in r.stderr, (words, r.stderr)
    for device, text in (("net_vhost0,iface=/x", "cannot follow --rxd"), ("net_memif0,socket=/x", "the same power of 2")):
        assert text in run("udp", "--device", device, "--rxd", "512", status=15).stderr, device


ADAPTIVE = ["--idle", "adaptive"]


def lcore_options(mode):
    """Returns the options that make a mode share the machine. The gRPC modes have no lcore."""
    return {"grpc": [], "job": ADAPTIVE, "rr": ADAPTIVE}.get(mode, [*ADAPTIVE, "--hugepages", "off"])


class Server:
    def __init__(self, *words):
        self.p = subprocess.Popen([RINGPERF, *words, "--serve", *lcore_options(words[0])],
                                  stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        line = self.p.stdout.readline()
        assert line == "ready\n", (words, line, self.p.communicate(timeout=20))

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.p.terminate()
        out, err = self.p.communicate(timeout=20)
        if exception[0]:
            print("the server:", out, err)
        else:
            assert self.p.returncode in (0, -15), (self.p.returncode, out, err)


def both(mode, folder, transport, *more):
    """Runs a mode between a server and a client, checks the client's result and returns it."""
    if transport == "memif":
        sock = os.path.join(folder, mode)
        ends = [["--device", f"net_memif0,role={role},socket-abstract=no,socket={sock}", "--ipv4", f"10.9.0.{i}/24",
                 "--peer", f"10.9.0.{3 - i}"] for i, role in ((1, "server"), (2, "client"))]
    else:
        port = str(free_port())
        ends = [["--ipv4", "127.0.0.1", "--port", port], ["--peer", "127.0.0.1", "--port", port]]
    with Server(mode, *ends[0]):
        v = result(mode, *ends[1], *lcore_options(mode), "--seconds", "0.5", "--warmup-ms", "100", "--connect-s", "20", *more)
    assert v["rate"]["done"] > 10, v
    print(f"  {mode} over {transport}: {v['rate']['achieved']:.0f}/s", end="")
    if "latency_us" in v:
        assert v["latency_us"]["of"] and 0 < v["latency_us"]["raw"]["p50"] <= v["latency_us"]["raw"]["max"], v
        print(f", p50 {v['latency_us']['corrected']['p50']:.1f} us of {v['latency_us']['of']}")
    else:
        print(f", {v['units']['per_s'] / 1e9:.3f} G {v['units']['of']}/s")
    return v


def modes():
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        both("tcp-crr", folder, "memif", "--connections", "4")
    # net_ring returns every frame to its sender, so txonly receives its own frames.
    r = run("--no-huge", "--vdev=net_ring0", "--", "txonly", "--txpkts", "60,40", "--seconds", "0.2", "--json")
    port, = json.loads(r.stdout)["forward"]
    assert port["rx_bytes"] == 100 * port["rx_packets"] and port["tx_bytes"] == 100 * port["tx_packets"] > 0, port


def all_modes():
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        for transport in ("memif", "ktcp"):
            both("tcp-stream", folder, transport, "--size", "16384")
            both("tcp-rr", folder, transport, "--connections", "4")
            both("tcp-crr", folder, transport, "--connections", "4")


def shell_run(lines, *more, status=0):
    r = subprocess.run([RINGPERF, "--idle", "adaptive", "--hugepages", "off", *more], input="\n".join(lines) + "\n",
                       capture_output=True, text=True, timeout=60, check=False)
    assert r.returncode == status, (r.returncode, r.stdout, r.stderr)
    return r.stdout


class Shell:
    """A running ringperf shell. `output` collects its output."""

    def __init__(self, *more):
        self.p = subprocess.Popen([RINGPERF, "--no-huge", *more, "--idle", "adaptive"], stdin=subprocess.PIPE,
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.output = ""
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.p.stdout:
            self.output += line

    def type(self, *lines):
        self.p.stdin.write("\n".join(lines) + "\n")
        self.p.stdin.flush()

    def has_link(self):
        self.type("show port info all")
        return "Link status: up" in self.output

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.p.terminate()
        self.p.wait(timeout=20)
        self.reader.join()
        if exception[0]:
            print("a shell:", self.output[-3000:])


def shell():
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        sock = os.path.join(folder, "sock")
        device = f"net_memif0,role=%s,socket-abstract=no,socket={sock}"
        file = os.path.join(folder, "commands")
        pathlib.Path(file).write_text("# the other end\nset fwd macswap\nset burst 16\nstart\n")
        with Shell("--", "--device", device % "server", "--cmdline-file", file, "--stats-period", "1") as echo:
            echo.p.stdin.close()
            wait_until("the server echoes", 30, lambda: "macswap forwarding started" in echo.output)
            cpus = ",".join(map(str, sorted(os.sched_getaffinity(0))))
            with Shell("-l", cpus, "-n", "4", "--no-pci", "--vdev", device % "client", "--", "-i") as client:
                # Wait for the link, because the initial burst is sent only once.
                wait_until("the link", 30, client.has_link)
                client.type("help", "set fwd io", "show config fwd", "set txpkts 100,28", "start tx_first")
                wait_until("a burst goes round", 20,
                           lambda: max(int(n) for n in re.findall(r"RX-packets: (\d+)", echo.output)) > 32)
                client.type("stop", "set fwd rxonly", "start", "start", "stop", "stop", "show fwd stats all", "show port stats 0",
                            "show port xstats all", "show port summary all", "show port info 1", "show config txpkts",
                            "clear port stats 0", "clear fwd stats all", "clear port xstats all", "set burst 0",
                            "set fwd txonyl", "set rate 10", "set peer 10.0.0.x", "shwo port stat 0", "show stats all",
                            "set promisc all on", "show config", "sh\tconfig rx\t", "quit")
                assert client.p.wait(timeout=60) == 0
        out, echoed = client.output, echo.output
        for text in ("Infos for port 0", "Driver name: net_memif", "Set io packet forwarding mode",
                     "io packet forwarding - ports=1", "RX P=0/Q=0 -> TX P=0/Q=0", "rxonly forwarding started",
                     "Packet forwarding already started", "Packet forwarding not started", "Forward statistics for port 0",
                     "NIC statistics for port 0", "Rx-pps:", "NIC extended statistics for port 0", "ringpost_rx_packets",
                     "Number of available ports: 1", "Invalid port 1", "Segment sizes: 100,28", "Invalid value for burst: 0",
                     "Invalid value for peer: 10.0.0.x", 'did you mean "set fwd txonly"', 'did you mean "show port stats 0"',
                     'did you mean "show fwd stats all"', 'did you mean "show config fwd"', "packets/burst=32", "tcp-crr",
                     'the nearest is "set txpkts BYTES'):
            assert text in out, (text, out)
        packets, size = map(int, re.search(r"RX-packets: (\d+) +RX-bytes: (\d+)", out).groups())
        assert size == 128 * packets > 0, out
        assert "NIC statistics for port 0" in echoed, echoed
        out = shell_run(["help all", "show ports", "quit"])
        assert '"help"' in out and '"show ' in out and "load" not in out, out
        bad = os.path.join(folder, "bad")
        pathlib.Path(bad).write_text("set burst 8\nset bursts 9\nset burst 7\n")
        out = shell_run(["quit"], "--cmdline-file", bad, status=1)
        assert f"{bad}:2: " in out and "set burst 7" not in out, out
        out = shell_run(["show config rxtx", "quit"], "--cmdline-file", bad, "--keep-going")
        assert f"{bad}:2: " in out and "burst=7" in out, out
        out = shell_run([f"load {bad}", "show config rxtx", "quit"])
        assert f"{bad}:2: " in out and "burst=8" in out, out
        stub = Stub()
        pathlib.Path(file).write_text(f"set peer 127.0.0.1\nset port {stub.port}\nset rate 500\nset seconds 0.3\n")
        out = shell_run([], "--auto-start", "--forward-mode", "tcp-rr", "--cmdline-file", file)
        # Whether the rate is met depends on the machine. The printed rate is rounded.
        rate = re.search(r"(\d+)/s of 500/s: (met|NOT MET)", out)
        assert rate and re.search(r"Latency in us \(round trip\), \d+ samples", out) and "  99.9 " not in out, out
        assert int(rate[1]) >= 495 if rate[2] == "met" else int(rate[1]) <= 495 or "incomplete" in out, out
    print("  the shell's testpmd commands work")


def generate(*words):
    """Runs the mode udp, checks that the figures agree with each other, and returns the result."""
    r = run("udp", "--json", "--connect-s", "60", *lcore_options("udp"), *words, status=None, timeout=200)
    assert r.stdout.startswith("{"), (words, r.returncode, r.stdout, r.stderr)
    v = validated(json.loads(r.stdout))
    f = v["frames"]
    assert f["sent"] == f["received"] + f["lost"] and f["received"] == v["latency_us"]["samples"], (f, v["latency_us"])
    assert r.returncode == (0 if v["good"] else 1) and not (v["good"] and f["lost"] + f["unsent"] > 0), (r.returncode, f)
    return v


def per_queue(v, counter, port=0):
    return [queue[counter] for queue in v["forward"][port]["queues"]]


TWO_QUEUES = ["--rxq=2", "--txq=2", "--nb-cores=2"]
PATIENT = ["--loss-timeout-ms", "60000"]
RSS_KEY = int("6d5a56da255b0ec24167253d43a38fb0d0ca2bcbae7b30b477cb2da38030f20c6a42b73bbeac01fa", 16)


def toeplitz(data):
    value = 0
    for bit in range(8 * len(data)):
        if data[bit // 8] & 0x80 >> bit % 8:
            value ^= RSS_KEY >> (320 - 32 - bit) & 0xffffffff
    return value


def udp_frames(folder):
    """Checks the generated frames in a capture file. Nothing returns them, so all of them are lost."""
    capture = os.path.join(folder, "sent.pcap")
    v = generate("--device", f"net_pcap0,tx_pcap={capture}", "--count", "128", "--flows", "64", "--eth-peer=0,02:aa:bb:cc:dd:ee",
                 "--tx-ip=10.1.0.250,10.2.0.1", "--tx-udp=7,8", "--vlan", "5", "--txpkts", "64,1454", "--loss-timeout-ms", "1")
    assert v["frames"]["lost"] == 128 and v["frames"]["loss_percent"] == 100, v["frames"]
    data, sources = pathlib.Path(capture).read_bytes()[24:], []
    assert len(data) == 128 * (16 + 1518), len(data)
    for at in range(16, len(data), 16 + 1518):
        ether, ip, ports = data[at:at + 18], data[at + 18:at + 38], data[at + 38:at + 44]
        assert ether.hex() == "02aabbccddee" + v["ports"][0]["mac"].replace(":", "").lower() + "810000050800", ether.hex()
        assert ip[:4].hex() == "450005dc" and ip[9] == 17 and sum(struct.unpack("!10H", ip)) % 0xffff == 0, ip.hex()
        assert socket.inet_ntoa(ip[16:]) == "10.2.0.1" and struct.unpack("!3H", ports) == (7, 8, 1480), (ip.hex(), ports)
        sources.append(ip[12:] + ports[:4])
    assert socket.inet_ntoa(sources[0][:4]) == "10.1.0.250" and len(set(sources)) == 64, sources
    # A NIC's hash, of the addresses alone or with the ports, must use all of eight queues.
    for length in (8, 12):
        queues = [toeplitz(flow[:length]) % 8 for flow in set(sources)]
        assert min(queues.count(queue) for queue in range(8)) >= 4, queues


def udp_stall():
    """Checks that a stall of the sender shows in the corrected latency, and that `stop` loses no frame in flight."""
    with Shell("--vdev=net_ring0", "--", "udp", "-i", "--rate", "2000", "--seconds", "3600", "--warmup-ms", "0",
               "--impair", "delay_us=1000", "--burst", "1", *PATIENT) as s:
        s.type("start")
        wait_until("frames return", 60, lambda: s.type("show fwd stats all") or re.search(r" [1-9]\d* received", s.output))
        s.p.send_signal(signal.SIGSTOP)
        time.sleep(1)
        s.p.send_signal(signal.SIGCONT)
        s.type("stop", "quit")
        assert s.p.wait(timeout=150) == 0
    report = s.output.split("Telling cores to stop")[1]
    sent, received = map(int, re.search(r"(\d+) sent, (\d+) received, 0 lost \(0 %\), 0 unsent", report).groups())
    corrected, raw = map(float, re.search(r"\n  99 +(\S+) +(\S+)", report).groups())
    assert sent == received >= 1900 and corrected > 300e3 and raw < corrected, report


def udp():
    # net_ring returns every frame on the queue that sent it, and loses none.
    loop = ["--device", "net_ring0", *TWO_QUEUES]
    v = generate(*loop, "--count", "3001", "--rate", "20000", "--impair", "drop=0.1,dup=0.05", "--loss-timeout-ms", "100")
    frames, counters = v["frames"], v["ports"][0]["counters"]
    assert frames["sent"] == 3001 and per_queue(v, "tx_packets") == [1501, 1500], v
    assert frames["lost"] == counters["impair_rx_drops"] > 200 and frames["reordered"] == frames["foreign"] == 0, (frames, counters)
    assert frames["duplicated"] == counters["impair_duplicated"] > 50, (frames, counters)
    # All frames are still in flight when the last one is sent.
    v = generate(*loop, "--count", "1000", "--flows", "2", "--impair", "delay_us=200000,reorder=0.1,reorder_us=100000", *PATIENT)
    assert v["good"] and 0 < v["frames"]["reordered"] < 200 and v["latency_us"]["raw"]["p50"] >= 200000, (v["frames"], v["latency_us"])
    # Only the measured window counts, and only the ports of the mask send.
    v = generate("--device", "net_ring0", "--device", "net_ring1", "--device", "net_ring2", "--portmask=0x5", "--rate", "1000",
                 "--seconds", "0.2", "--warmup-ms", "100", "--cool-ms", "100", *PATIENT)
    assert v["frames"]["received"] == v["frames"]["sent"] == 200, v["frames"]
    assert [port["tx_packets"] for port in v["forward"]] == [200, 0, 200], v["forward"]
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        udp_frames(folder)
    udp_stall()


def testpmd():
    need("dpdk-testpmd")
    cpus = ",".join(map(str, sorted(os.sched_getaffinity(0))))
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        sock, log = os.path.join(folder, "sock"), os.path.join(folder, "log")
        with open(log, "w", encoding="utf-8") as output, subprocess.Popen(
                ["nice", "stdbuf", "-oL", "dpdk-testpmd", f"--lcores=0@({cpus}),1@({cpus})", "--no-huge", "-m", "256", "--no-pci",
                 "--no-shconf", "--no-telemetry", f"--vdev=net_vhost0,iface={sock},queues=2", "--", "--forward-mode=macswap",
                 "--rxq=2", "--txq=2", "--total-num-mbufs=8192", "--no-mlockall"],
                stdin=subprocess.PIPE, stdout=output, stderr=output) as reflector:
            try:
                wait_until("testpmd forwards", 120, lambda: "Press enter to exit" in pathlib.Path(log).read_text())
                device = ["--device", f"net_virtio_user0,path={sock}", *TWO_QUEUES, "--rxd=2048", "--txd=2048"]
                # The frames of a run fit into the rings, so a descheduled process cannot cause a loss.
                v = generate(*device, "--eth-peer=0,56:48:4f:53:54:00", "--count", "4000", "--rate", "20000", *PATIENT)
                assert v["frames"]["received"] == 4000 and v["frames"]["reordered"] == 0, v["frames"]
                assert per_queue(v, "rx_packets") == [2000, 2000] and v["ports"][0]["rx_descriptors"] == 2048, v
                with Shell("--", "udp", "-i", *device, "--count", "200", *PATIENT) as s:
                    wait_until("the link", 60, s.has_link)
                    s.type("port stop all", "show port summary 0", "start", "port start 0", "set eth-peer 0 02:00:00:00:00:07",
                           "show config fwd", "show config rxtx", "start")
                    wait_until("the run after the restart", 120, lambda: " unsent" in s.output)
                    s.type("set fwd rxonly", "start", "port stop 0", "port stop 1", "quit")
                    assert s.p.wait(timeout=60) == 0
            finally:
                reflector.terminate()
        for text in (" down ", "Not all ports were started", "200 sent, 200 received", "cores=2 - streams=2", "Logical Core 1",
                     "RX P=0/Q=1 -> TX P=0/Q=1 peer=02:00:00:00:00:07", "RX queue number: 2", "RX desc=2048 - TX desc=2048",
                     "Port 0 is forwarding", "Invalid port 1"):
            assert text in s.output, (text, s.output)
        assert re.search(r"RX-packets: 4200 ", pathlib.Path(log).read_text()), pathlib.Path(log).read_text()


def etcd():
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        env = {k: v for k, v in os.environ.items() if k != "MALLOC_PERTURB_"}
        node = subprocess.Popen([os.path.join(BINARIES, "ringpostd", "ringpostd"), "--listen-client-urls",
                                 f"http://127.0.0.1:{port}", "--dpdk-hugepages", "off"], cwd=folder, env=env,
                                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            to = ["--peer", "127.0.0.1", "--port", str(port), "--seconds", "0.5", "--connect-s", "20"]
            end = time.monotonic() + 20
            while time.monotonic() < end:
                try:
                    socket.create_connection(("127.0.0.1", port), timeout=1).close()
                    break
                except OSError:
                    time.sleep(0.05)
            for mode, more in (("etcd-put", ["--connections", "2", "--window", "8"]),
                               ("etcd-range", ["--keys", "100", "--window", "4"]),
                               ("etcd-watch", ["--watchers", "20", "--rate", "50"])):
                v = result(mode, *to, *more)
                assert v["rate"]["done"] > 20, v
                print(f"  {mode}: {v['rate']['achieved']:.0f}/s, p50 {v['latency_us']['corrected']['p50']:.0f} us of "
                      f"{v['latency_us']['of']}")
            # 25 puts, each seen by 20 watchers.
            assert v["units"]["of"] == "events" and v["rate"]["done"] == 500, v
            assert abs(v["units"]["per_s"] - 20 * v["rate"]["achieved"]) < 1, (v["units"], v["rate"])
        finally:
            node.terminate()
            node.wait(timeout=20)
        both("grpc", folder, "ktcp", "--window", "4")


def queues():
    need("etcdctl")
    c = Cluster(BINARIES, nodes=2, config={"queues": "{policies: [{match: full, depth_max: 65536}]}"})
    a, b = (os.path.join(node.dir, "client.sock") for node in c.nodes)
    for node, path in zip(c.nodes, (a, b)):
        node.extra["shm"] = f"{{socket: {path}}}"

    def total(metric):
        return sum(node.stats("ringpost_" + metric)[metric] for node in c.nodes)

    patient = ["--connect-s", "60", "--idle", "adaptive"]
    with c:
        c.join()
        v = result("deliver", "--socket", a, "--consumer-socket", b, "--queues", "300", "--count", "3000", *patient)
        assert v["rate"]["done"] == v["latency_us"]["samples"] == 3000 and v["setting"]["transport"] == "shm", v
        assert total("queue_messages") == 0 and total("stream_link_sent_bytes") > 0
        assert result("publish", "--socket", a, "--count", "500", "--size", "3000", *patient)["rate"]["done"] == 500
        assert total("queue_messages") == 500
        v = json.loads(run("consume", "--socket", b, "--warmup-ms", "0", "--seconds", "0.3", "--json", *patient).stdout)
        assert v["rate"]["done"] > 0 and total("queue_messages") < 500, v
        with Server("rr", "--socket", b, "--queue", "requests"):
            v = result("rr", "--socket", a, "--queue", "requests", "--warmup-ms", "0", "--seconds", "0.3", *patient)
        assert v["rate"]["done"] > 0, v
        v = result("redeliver", "--socket", a, "--queue", "killed", "--count", "3", "--connect-s", "60")
        assert v["latency_us"]["samples"] == 3, v
        r = run("publish", "--socket", a, "--queue", "full", "--count", "100000", *patient, status=1)
        assert "refused a message with FULL" in r.stderr, r.stderr
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as config:
        config.write(f"listen_client_urls: http://127.0.0.1:{free_port()}\nlog_level: error\n")
        config.flush()
        assert result("deliver", "--node-config", config.name, "--count", "5000", "--connect-s", "60")["rate"]["done"] == 5000


def jobs():
    need("etcdctl")
    c = Cluster(BINARIES, nodes=2)
    a, b = (os.path.join(node.dir, "client.sock") for node in c.nodes)
    for node, path in zip(c.nodes, (a, b)):
        node.extra["shm"] = f"{{socket: {path}}}"
    patient = ["--socket", a, "--connect-s", "60", *ADAPTIVE]
    with c:
        c.join()
        with Server("job", "--socket", b):
            for count, chunks, more in ((500, 1, ["--window", "64"]), (20, 100, ["--window", "8", "--size", "16"]),
                                        (20, 100, ["--window", "8", "--interleave"]), (4, 3, ["--window", "4", "--size", "500000"])):
                v = result("job", *patient, "--count", str(count), "--chunks", str(chunks), *more)
                assert v["good"] and v["rate"]["done"] == v["latency_us"]["samples"] == count, v
                assert v["units"]["of"] == "chunks" and round(v["units"]["per_s"] / v["rate"]["achieved"]) == chunks, v
        r = run("job", "--socket", a, "--queue", "unserved", "--connect-s", "3", *ADAPTIVE, status=1)
        assert "a job failed with DEADLINE_EXCEEDED" in r.stderr, r.stderr
        # The mode consume acks a job, which ends that job without a response.
        with subprocess.Popen([RINGPERF, "consume", *patient, "--queue", "acked", "--seconds", "60"], stdout=subprocess.DEVNULL) as p:
            try:
                r = run("job", *patient, "--queue", "acked", "--count", "1", status=1)
            finally:
                p.terminate()
        assert "chunk 1 of a job is wrong" in r.stderr, r.stderr


def nats():
    if not shutil.which("nats-server"):
        print("skipped: no nats-server")
        return 77
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="ringperf-") as folder:
        server = subprocess.Popen(["nats-server", "-a", "127.0.0.1", "-p", str(port), "-js", "-sd", folder], cwd=folder,
                                  stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            end = time.monotonic() + 20
            while time.monotonic() < end:
                try:
                    socket.create_connection(("127.0.0.1", port), timeout=1).close()
                    break
                except OSError:
                    time.sleep(0.05)
            to = ["--peer", "127.0.0.1", "--port", str(port)]
            for mode in ("jetstream", "nats"):
                v = result(mode, *to, *lcore_options(mode), "--seconds", "0.5", "--warmup-ms", "0", "--window", "16",
                           "--connect-s", "60")
                assert v["good"] and v["rate"]["done"] >= 16, v
                print(f"  {mode}: {v['rate']['achieved']:.0f}/s, p50 {v['latency_us']['corrected']['p50']:.0f} us of "
                      f"{v['latency_us']['of']}")
        finally:
            server.terminate()
            server.wait(timeout=20)
    return 0


def main():
    if PART != "etcd" and os.geteuid() != 0 and not os.environ.get("XDG_RUNTIME_DIR"):
        print("skipped: neither root nor XDG_RUNTIME_DIR: DPDK has no runtime folder")
        return 77
    return {"latency": latency, "command_line": command_line, "modes": modes, "all_modes": all_modes, "shell": shell,
            "udp": udp, "testpmd": testpmd, "etcd": etcd, "queues": queues, "jobs": jobs, "nats": nats}[PART]()


sys.exit(main())
