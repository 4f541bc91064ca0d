# SPDX-License-Identifier: Apache-2.0
"""Measures the longest pause of a shard during 1,000 TLS logins, in the CPU time of the shard's thread.

A real node with one shard requires a P-256 client certificate at its NATS listener, and has a revocation list. The
clients come in waves, and a whole wave connects and sends each step of the handshake at once. All clients stay
connected, and close together at the end. A preloaded library takes the thread's CPU time at each poll of the clients'
sockets, so a pause is one iteration of the shard's loop.
"""
import contextlib
import os
import resource
import selectors
import socket
import ssl
import sys
from pathlib import Path

from harness import build, nats_wire
from harness.certificates import Authority
from harness.cluster import Cluster
from harness.common import wait_until

from .common import Failed

LOGINS, SMOKE_LOGINS, WAVE, WAIT_S = 1000, 20, 500, 60
LIBRARY = 'test/integration/limits/liblongest_iteration.so'


def until_ready(operation):
    """Repeats an operation of a non-blocking socket, and yields whenever the operation needs input."""
    while True:
        try:
            return operation()
        except (ssl.SSLWantReadError, BlockingIOError):
            yield


def log_in(sock):
    """Logs in, as a generator that yields whenever the socket needs input."""
    yield from until_ready(sock.do_handshake)
    sock.sendall(nats_wire.hello() + b'PING\r\n')
    answer = yield from until_ready(lambda: sock.recv(4096))
    if not answer.startswith(b'PONG'):
        raise Failed(f'a TLS login failed: {answer!r}')


def wave(address, context, count, sockets):
    """Logs `count` clients in at once, and leaves their sockets to the ExitStack `sockets`."""
    host, port = address.rsplit(':', 1)
    plain = [sockets.enter_context(socket.create_connection((host, int(port)), WAIT_S)) for _ in range(count)]
    with selectors.DefaultSelector() as waiting:
        for sock in plain:
            with sock.makefile('rb') as greeting:
                greeting.readline()
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            secure = sockets.enter_context(
                context.wrap_socket(sock, server_hostname='localhost', do_handshake_on_connect=False))
            waiting.register(secure, selectors.EVENT_READ, log_in(secure))
        ready = list(waiting.get_map().values())
        while ready:
            for key in ready:
                if next(key.data, 'done'):
                    waiting.unregister(key.fileobj)
            ready = [key for key, _ in waiting.select(WAIT_S)] if waiting.get_map() else []
        if waiting.get_map():
            raise Failed(f'{len(waiting.get_map())} TLS logins got no answer in {WAIT_S} s')


def longest_pause_ms(logins):
    """Starts a node, and returns the longest pause from its first TLS handshake until all clients have closed."""
    cluster = Cluster(nodes=1, config={'stop': '{grace_ms: 100}'})
    nats_wire.with_auth(nats_wire.with_listeners(cluster, f'tls: true, connections_per_address: {LOGINS}'))
    node, ca = cluster.nodes[0], Authority(Path(cluster.dir) / 'ca')
    ca.issue('root')
    ca.issue('nobody')
    node.extra['tls'] = ca.server_options(ca_file=ca.cert, client_cert_auth=True, crl_file=ca.revoke('nobody'))
    node.launcher = ['env', f'LD_PRELOAD={build.built(LIBRARY)}', 'RP_ITERATION_THREAD=worker']
    result = Path(node.dir) / 'longest-iteration'
    result.write_bytes(bytes(8))
    host, port = node.nats.rsplit(':', 1)
    with cluster, open(result, 'r+b', buffering=0) as f:
        wait_until('the node is ready', lambda: 'ready:' in node.log_text())
        # This connection makes the shard poll. The first poll reports the whole start of the thread.
        with socket.create_connection((host, int(port)), WAIT_S) as idle:
            idle.recv(4096)
            wait_until('the shard polls', lambda: any(os.pread(f.fileno(), 8, 0)))
            os.pwrite(f.fileno(), bytes(8), 0)
            with contextlib.ExitStack() as sockets:
                for done in range(0, logins, WAVE):
                    wave(node.nats, ca.context('root'), min(WAVE, logins - done), sockets)
            wait_until('the node has closed the connections',
                       lambda: node.stats('ringpost_nats_connections')['nats_connections'] == 0)
            return int.from_bytes(os.pread(f.fileno(), 8, 0), sys.byteorder) / 1e6


def measure(args, found):
    """Adds the longest pause of a new node to the results, for each run."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    for _ in range(args.runs):
        found.wait_until_quiet()
        found.add('logins', {'value': longest_pause_ms(SMOKE_LOGINS if args.smoke else LOGINS)})
