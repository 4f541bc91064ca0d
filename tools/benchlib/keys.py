# SPDX-License-Identifier: Apache-2.0
"""Compares Raft mode with etcd: writes, linearizable reads, and the bytes that a put writes."""
import contextlib
import re
import subprocess
import tempfile
import time
from pathlib import Path

from harness.ports import free_port

from . import common
from .tables import HIGHER, LOWER, Contest, Row, Table

SECONDS = 2
RATES = {'put': 'writes', 'get': 'linearizable reads'}
PARTS = (*RATES, 'lone')
LARGE_STORE_KEYS = 50000
# The lone puts for each second of --seconds. The default makes enough of them to include one of Ringpost's snapshots.
LONE_PUTS = 30000
METHOD = """Each cluster has three members with the default settings, which sync their Raft logs to the same disk.
etcd's Go client keeps 255 requests with values of 64 bytes in flight, spread over the members.
etcd's guide advises several cores and a disk for each member, which neither system gets here.
For the lone puts, a single member holds 100 MB of keys, and gets puts of 256 bytes one after the other.
That row counts all bytes that the process passes to write calls, including its snapshots."""
TABLES = [
    Table('Keys', METHOD, {'ringpost': 'Ringpost', 'etcd': 'etcd'},
          [*(Row(f'{text} a second', name, 'rate', HIGHER) for name, text in RATES.items()),
           Row('bytes written for a lone put, with a large store', 'lone', 'bytes', LOWER)],
          [Contest('against etcd', 'ringpost', ('etcd',))]),
]


@contextlib.contextmanager
def cluster(program, size, *flags):
    """Starts the members from etcd's flags, which both servers take, and yields the endpoints and the processes."""
    clients, peers = ([f'http://127.0.0.1:{free_port()}' for _ in range(size)] for _ in range(2))
    members = ','.join(f'n{i}={url}' for i, url in enumerate(peers))
    with tempfile.TemporaryDirectory() as folder:
        servers = [subprocess.Popen([
            program, f'--name=n{i}', f'--data-dir={folder}/{i}', f'--initial-cluster={members}',
            f'--listen-peer-urls={peers[i]}', f'--initial-advertise-peer-urls={peers[i]}',
            f'--listen-client-urls={clients[i]}', f'--advertise-client-urls={clients[i]}',
            *([] if program == 'etcd' else [f'--links-listen={free_port()}']), *flags],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for i in range(size)]
        try:
            end = time.monotonic() + 60
            while subprocess.run(['etcdctl', '--endpoints', ','.join(clients), 'endpoint', 'health'],
                                 capture_output=True, check=False).returncode != 0:
                if time.monotonic() > end:
                    raise common.Failed(f'the members of {program} do not become healthy')
            yield ','.join(clients), servers
        finally:
            for server in servers:
                server.kill()
                server.wait()


def written_bytes(process):
    return int(re.search(r'wchar: (\d+)', Path(f'/proc/{process.pid}/io').read_text())[1])


def lone_put_bytes(program, client, puts):
    with cluster(program, 1) as (endpoint, (server,)):
        common.sh(client, 'fill', endpoint, str(LARGE_STORE_KEYS))
        # The snapshot that the last keys may have caused does not belong to the lone puts.
        time.sleep(2)
        before = written_bytes(server)
        common.sh(client, 'lone', endpoint, str(puts))
        return (written_bytes(server) - before) / puts


def measure(args, found):
    found.add_peer('etcd', 'etcd', '--version')
    programs = {'ringpost': str(args.build / 'app/ringpostd/ringpostd'), 'etcd': 'etcd'}
    client = str(common.build_go('client', args.build, parent='test/integration/raft'))
    for name, server in found.rounds([(name, server) for server in programs] for name in args.parts):
        if name == 'lone':
            found.add(f'lone-{server}', {'bytes': lone_put_bytes(programs[server], client, int(LONE_PUTS * args.seconds))})
            continue
        with cluster(programs[server], 3) as (endpoints, _):
            found.wait_until_quiet()
            found.add(f'{name}-{server}', {'rate': float(common.sh(client, name, endpoints, str(args.seconds)))})
