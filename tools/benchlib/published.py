# SPDX-License-Identifier: Apache-2.0
"""The rows and the text of docs/results.md, and the README's figures. Each row is a figure of one benchmark."""
import re
import typing

from .tables import HIGHER, LOWER, Contest, Row


class Entry(typing.NamedTuple):
    """A row of the page. The benchmark's measurements are named NAME-COLUMN."""
    text: str
    benchmark: str
    name: str
    figure: str
    better: int
    ours: str                     # Ringpost's column
    peers: dict[str, str] = {}    # {column: the peer's name}

    def subject(self) -> str:
        """Returns the text without its unit."""
        return re.sub(r', (µs|ms|s|%|Gbit/s)$', '', self.text)

    def row(self) -> Row:
        return Row(self.text, self.name, self.figure, self.better)

    def contest(self) -> Contest:
        return Contest('', self.ours, tuple(self.peers))


class Section(typing.NamedTuple):
    title: str
    method: str
    entries: list[Entry]


# {benchmark: the options with which `tools/bench renew` runs it}
STEPS = {
    'fleet': '--only sizes,large --seconds 2',
    'tcp': '',
    'latency': '--only polling --seconds 1',
    'aeron': '',
    'throughput': '--only setups,sizes --seconds 1',
    'http': '--only pool,streams --seconds 20',
    'pool': '--only overload,sick',
    'failover': '--only silent-ringpost,silent-nats',
    'interfaces': '--only asyncio,functions,go,http,keep-alive --seconds 1',
    'durable': '--only default-ringpost,default-jetstream,default-always',
    'syncs': '--only slow',
    'messages': '--only etcd,jetstream,redis',
    'keys': '--only put,lone',
    'sizing': '',
}
NATS, SOCKETS, AERON = 'nats-server', 'Ringpost on kernel sockets', {'aeron': 'Aeron'}
KERNEL_TCP = dict.fromkeys(('kernel', 'iperf3', 'ktcp'), "the kernel's TCP")
BALANCERS = {'haproxy': 'HAProxy', 'nats': NATS}


def cost(text: str, name: str, peer: str) -> Entry:
    return Entry(f'CPU time for {text}, µs', 'interfaces', name, 'cpu', LOWER, 'small', {'small-peer': peer})


INTRODUCTION = """This page has the figures that decide whether to use Ringpost, and [how to size it](how-to/sizing.md).
**Neither a physical NIC nor a node with several busy cores was measured.**
All programs share a virtual machine with two CPUs, and a DPDK port is one end of a virtual cable, vhost/virtio-user.
A real network adds its own latency.

The systems of a row run in alternating rounds, and a figure is the median of those rounds.
A ratio is the median of Ringpost's figure divided by that of the strongest peer, with its 95 % interval by the sign test.
Ringpost wins or loses a row only if that interval excludes 1, and wins are bold.
† marks an interval that is wider than a factor of 1.5, or fewer than six rounds."""
SECTIONS = [
    Section('One core dispatches jobs', """The server has one CPU, and each client has its own connection, without a login.
Half of the clients are requesters with one job in flight, and the others are workers that answer at once.
Small jobs have 64 bytes and 512 clients.
Large ones have 32 clients, a response of their own size, and a port with TSO and without LRO, as most NICs are.
nats-server carries core request/reply with a queue group, which it would spread over more cores if it had them.
No row pays for a NIC's driver, and the sockets' veth pair makes a sender run the receiver's TCP.""", [
        Entry('small jobs a second on kernel sockets', 'fleet', '512', 'rate', HIGHER, 'kernel', {'nats': NATS}),
        Entry('small jobs a second on a DPDK port', 'fleet', '512', 'rate', HIGHER, 'port', {'kernel': SOCKETS, 'nats': NATS}),
        Entry('small jobs a second on a DPDK port with TLS', 'fleet', '512-tls', 'rate', HIGHER, 'port',
              {'kernel': SOCKETS, 'nats': NATS}),
        Entry('CPU time for a job of 1 MB on a DPDK port, µs', 'fleet', '1m', 'cpu', LOWER, 'port',
              {'kernel': SOCKETS, 'nats': NATS})]),
    Section('Between nodes', """Each end polls on one core, which also runs its [embedded](how-to/embedding.md) client.
Links are DPDK ports with TSO and LRO, queues have `durability=memory`, and small messages have 64 bytes, unless a row differs.
The rows of bare TCP have no queue, and the kernel gets the best figure of iperf3 and of two programs with one socket.
**Aeron is a transport without a queue,** here UDP on the loopback interface, whereas Ringpost confirms and acknowledges each message.
Aeron has its recommended settings, but not the three further cores that those ask for.""", [
        Entry('bare TCP, round trip, µs', 'tcp', 'tcp', 'p50', LOWER, 'dpdk', KERNEL_TCP),
        Entry('bare TCP, Gbit/s', 'tcp', 'tcp', 'gbit', HIGHER, 'dpdk', KERNEL_TCP),
        Entry('round trip of a small job, at 2,000 a second, µs', 'latency', 'polling', 'p50', LOWER, 'dpdk', {'kernel': SOCKETS}),
        Entry('echoed messages a second, with 256 in flight', 'aeron', 'nodes-pipelined-echo', 'rate', HIGHER, 'dpdk', AERON),
        Entry('round trip of a message in shared memory, µs', 'aeron', 'shm-lone-echo', 'p50', LOWER, 'ringpost', AERON),
        Entry('small messages a second in shared memory, one way', 'aeron', 'shm-small', 'rate', HIGHER, 'ringpost', AERON)]),
    Section('Large messages', """Messages of 64 KiB pass a queue from one node to another, and Ringpost's consumer reads every byte.
The first three rows have the set-up of the table above.
Many NICs have no LRO, so plan with the rows without offloads, whose MTU is 1500.
In the last two rows, the nodes sleep while they are idle, and the clients are other processes with libringpost.
The default queue has three nodes on kernel sockets, which all sync to one disk.""", [
        Entry('in memory, Gbit/s', 'aeron', 'nodes-large', 'gbit', HIGHER, 'dpdk', AERON),
        Entry('in memory without TSO and LRO, Gbit/s', 'throughput', '64k', 'gbit', HIGHER, 'plain'),
        Entry('in memory with TLS, without TSO and LRO, Gbit/s', 'throughput', '64k', 'gbit', HIGHER, 'tls'),
        Entry('in memory with clients in other processes, Gbit/s', 'throughput', 'processes', 'gbit', HIGHER, 'dpdk'),
        Entry('the default queue with three copies on disk, Gbit/s', 'throughput', 'default', 'gbit', HIGHER, 'kernel')]),
    Section('Pools of workers', """In the first three rows, four `ringpost-http serve` and one node stand before 16 HTTP servers.
A server runs one request at a time, for 100 ms on average, at 80 % load.
Four HAProxies get the best of `leastconn`, `random` and divided servers, and one HAProxy has a single queue, as Ringpost has.
A stream has an event every 10 to 20 ms.

Under overload, eight workers get jobs of 100 to 300 ms, whose requesters wait for 800 ms.
In the other pool, one of eight workers hangs while 160 jobs arrive each second.
Ringpost has its defaults, HAProxy has tuned timeouts and health checks, and the workers of nats-server have code for both cases.""", [
        Entry('median latency behind four front ends, ms', 'http', 'pool', 'p50', LOWER, 'ringpost',
              dict.fromkeys(('leastconn', 'random', 'divided'), 'four HAProxies')),
        Entry('median latency if one front end is enough, ms', 'http', 'pool', 'p50', LOWER, 'ringpost', {'haproxy': 'HAProxy'}),
        Entry('median delay of an event in 256 streams, ms', 'http', 'streams', 'p50', LOWER, 'ringpost', {'haproxy': 'HAProxy'}),
        Entry('useful work at ten times the capacity, %', 'pool', 'overload-10', 'goodput', HIGHER, 'ringpost', BALANCERS),
        Entry('failed jobs when a worker hangs', 'pool', 'hangs', 'failed', LOWER, 'ringpost', BALANCERS)]),
    Section('The loss of a node', """The host of one of three servers stops answering, and for Ringpost that server has the queue.
Each job streams its response for 10 s, and every second job is idempotent.
Ringpost has its default timers.
nats-server pings each second, and its requesters repeat an idempotent job that has not begun.
Clients of a DPDK port see every crash in this way, because the port sends no resets.""", [
        Entry('failed jobs, of 400', 'failover', 'silent', 'failed', LOWER, 'ringpost', {'nats': NATS}),
        Entry('longest pause of a stream, s', 'failover', 'silent', 'pause', LOWER, 'ringpost', {'nats': NATS})]),
    Section('CPU time through each client', """A figure is the CPU time of all processes, including the callers and the workers.
Each system is one server with its default settings on kernel sockets, and 32 operations of 64 bytes are in flight.
The program for nats-server has threads and JSON wherever Ringpost's has them, and HAProxy reuses its connections where Ringpost does.
Celery uses Redis, and both it and Ringpost sync each task to one disk.""", [
        cost('a job in Go', 'go-jobs', NATS),
        cost('a job in Python with asyncio', 'asyncio-jobs', NATS),
        cost('a chunk in Python with asyncio, one every 10 ms', 'asyncio-paced', NATS),
        cost("a Python function's job, with threads", 'functions-jobs', NATS),
        cost("a value of a Python function's generator, with threads", 'functions-streams', NATS),
        cost("a Python function's task", 'functions-tasks', 'Celery'),
        cost('an HTTP request', 'http-jobs', 'HAProxy'),
        cost('an HTTP request with `--keep-alive`', 'keep-alive-jobs', 'HAProxy')]),
    Section('Queues and keys', """In the first row, one program uses both systems through nats.go, with 256 messages of 1 KiB in flight.
Ringpost syncs each message before it confirms, and JetStream runs both with and without `sync_interval: always`.
On the slow disk, one server syncs each message, and a sync takes 5 ms.
Keys have three members on one disk, with 255 puts of 64 bytes in flight, but the lone puts go to one member with 100 MB of keys.""", [
        Entry('messages a second, with three copies on disk', 'durable', 'default', 'rate', HIGHER, 'ringpost',
              dict.fromkeys(('jetstream', 'always'), 'JetStream')),
        Entry('messages a second for one slot, on a slow disk', 'syncs', 'slow', 'rate', HIGHER, 'go',
              {'redis': 'Redis Streams', 'jetstream': 'JetStream'}),
        Entry("syncs for a queue's first put", 'syncs', 'slow', 'first_syncs', LOWER, 'go',
              {'redis': 'Redis Streams', 'jetstream': 'JetStream'}),
        Entry("latency of a message in memory through etcd's client, µs", 'messages', 'messages', 'p50', LOWER, 'etcd',
              {'redis': 'Redis Streams', 'jetstream': 'JetStream'}),
        Entry('keys written a second', 'keys', 'put', 'rate', HIGHER, 'ringpost', {'etcd': 'etcd'}),
        Entry('bytes written to disk for a lone put', 'keys', 'lone', 'bytes', LOWER, 'ringpost', {'etcd': 'etcd'})]),
    Section('An idle cluster', """Each node has its default settings.
A worker's or a queue's memory is the growth of three nodes together, for 1,000 of them.""", [
        Entry('resident memory of a node, MiB', 'sizing', 'idle', 'memory', LOWER, 'small'),
        Entry('CPU time of a node among 32, % of a core', 'sizing', 'idle', 'cpu', LOWER, 'large'),
        Entry('memory of a worker with its own connection, KiB', 'sizing', 'worker', 'memory', LOWER, ''),
        Entry('memory of a queue on three disks, KiB', 'sizing', 'disk-queue', 'memory', LOWER, '')]),
]
ENTRIES = [entry for section in SECTIONS for entry in section.entries]

# The README's list. [TEXT] stands for Ringpost's figure in the row with that text, and [ratio: TEXT] for the row's ratio.
HEADLINES = """\
* One core dispatches [ratio: small jobs a second on kernel sockets] times the jobs a second of the message broker nats-server, \
and [small jobs a second on a DPDK port] jobs a second with DPDK.
* One core moves [in memory without TSO and LRO, Gbit/s] Gbit/s through a queue in memory, \
and the default queue with three copies on disk carries [the default queue with three copies on disk, Gbit/s] Gbit/s.
* A background task in Python takes [ratio: CPU time for a Python function's task, µs] of the CPU time that the task queue Celery takes.
"""
