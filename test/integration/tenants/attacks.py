# SPDX-License-Identifier: Apache-2.0
"""The table of attacks. An attack is a function of an attacker.Attacker, and takes its random choices from `eve.rng`.

Most streams of operations are endless, so an attack needs no knowledge of the limits: reach() and fill() send until the
node's response shows the limit, and fail the test if no such response comes. Without her role, the attacker gets as far
as the first denial, and then floods the node with what is denied.
The largest values, `eve.large` and `eve.large_request`, follow from the limits that the nodes report.
The attacks use the queues eve-0 to eve-3, which the test removes after each attack.
"""
import gzip
import itertools
import json
import struct
import uuid
from itertools import count, cycle, repeat

from harness import http2, shm_wire
from harness.common import KIB, MIB, b64
from harness.members import DEFINITIONS
from harness.nats_wire import API, MS, frame, header_block, hello
from harness.protobuf import field
from harness.shm_wire import record
from harness.users import PASSWORD
from integration.limits import attacks as etcd_abuse
from integration.tenants import operations
from integration.tenants.attacker import CLOSED, NAME
from integration.tenants.grpc_wire import AUTH, KV, LEASE, WATCH
from integration.tenants.mixer import Mixer

ATTACKS, WITH_ROLE = {}, set()
QUEUES = ["eve-0", "eve-1", "eve-2", "eve-3"]
HOUR_MS = 3600000
QUOTA = "quota"
# The copies of her queues on other nodes count too, so a node's budget can refuse her before her quota does.
FULL = (QUOTA, "queue_memory_bytes")
NATS_REFUSALS = ("Permissions Violation", "OVERLOADED", CLOSED)
STORAGE = ({"storage": "memory"}, {"storage": "memory", "num_replicas": 3}, {"storage": "file", "num_replicas": 3})


def attack(function):
    ATTACKS[function.__name__] = function
    return function


def attack_with_role(function):
    """Marks an attack that gets much further with the tenant's role."""
    WITH_ROLE.add(function.__name__)
    return attack(function)


def crowd(eve, connect, **options):
    """Returns connections that compete for time."""
    return [connect(**options) for _ in range(eve.sizes.crowd)]


def endless(*operations):
    """Is cycle() for short operations, at less cost to the test."""
    block = b"".join(operations)
    return itertools.chain(operations, repeat(block * max(1, 16 * KIB // len(block))))


def shuffled(eve, items):
    return eve.rng.sample(list(items), len(items))


def new_uuid(eve):
    return uuid.UUID(int=eve.rng.getrandbits(128))


def define(eve, queue, **fields):
    request = {"key": b64(DEFINITIONS + queue), "value": b64(json.dumps(fields))}
    eve.tcp(eve.node.client).send(post(eve, "/v3/kv/put", request))
    eve.reach('"header"')


def post(eve, path, body):
    return etcd_abuse.post(path, body if isinstance(body, bytes) else json.dumps(body).encode(), {"token": eve.token()})


def headers_of(eve):
    """Returns the largest header block, which has either one header or as many as fit."""
    return header_block(eve.rng.choice(({"h": "v" * 59000}, {f"{i:x}": "" for i in range(7000)})))


# ---- The etcd API, and the other services of the client port ----

@attack
def largest_grpc_requests(eve):
    """Calls every method with one long field, with as many short fields as it takes, or with a million, also in gzip."""
    many = field(eve.rng.choice((1, 2, 15)), b"") * (len(eve.large_request) // 2)
    shapes = [(field(1, b"/q/eve-" + eve.large_request), None), (many[:40000], None), (many, None), (gzip.compress(many), "gzip")]
    for methods in (operations.GRPC_METHODS[i::8] for i in range(8)):
        c = eve.grpc()
        c.send(map(lambda method, shape, c=c: c.call(method, shape[0], encoding=shape[1]), methods, cycle(shuffled(eve, shapes))))
    eve.reach("permission denied")
    eve.finish()


@attack
def every_grpc_method(eve):
    bodies = [b"", field(1, "eve-0"), field(1, NAME), field(1, "/q/eve-") + field(2, "/q/eve.")]
    for c in crowd(eve, eve.grpc):
        c.send(itertools.starmap(c.call, cycle(shuffled(eve, list(itertools.product(operations.GRPC_METHODS, bodies))))))
    eve.fill("permission denied")


@attack
def one_grpc_method(eve):
    """Repeats one of the methods that need no permission, from many connections."""
    methods = [m for m in operations.GRPC_METHODS if m.endswith(("Status", "List", "Leases", "Alarm", "Check", "Info", "Hash"))]
    for c, method in zip(crowd(eve, eve.grpc), cycle(eve.rng.sample(methods, 3))):
        c.send(map(c.call, repeat(method)))
    eve.flood()


@attack
def largest_json_requests(eve):
    shapes = [{"key": b64(b"/q/eve-" + eve.large_request)}, {"success": [{}] * 65000}, {f"{i:x}": 1e300 for i in range(65000)},
              {"name": "\u00e9" * (len(eve.large_request) // 6)}]
    bodies = [json.dumps(shape).encode() for shape in shapes]
    # Together the requests exceed her memory, and any of them may lose its connection. The proof therefore comes first.
    eve.tcp(eve.node.client).send(post(eve, "/v3/kv/put", {"key": b64(b"/foreign"), "value": b64(eve.large_request)}))
    eve.reach("permission denied")
    for path in operations.GATEWAY_PATHS:
        eve.tcp(eve.node.client).send(map(post, [eve], [path], [eve.rng.choice(bodies)]))
    eve.finish()


@attack
def every_page(eve):
    rest = f"HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: {eve.token()}\r\n\r\n"
    pages = [f"GET {page} {rest}".encode() for page in operations.PAGES]
    for page in pages + eve.rng.choices(pages[:2], k=eve.sizes.crowd):
        eve.tcp(eve.node.client).send(endless(page))
    eve.fill("200 OK")


@attack
def http2_frames(eve):
    for flood in http2.FLOODS:
        eve.tcp(eve.node.client, reads=flood not in http2.READS_NOTHING).send(etcd_abuse.HTTP2, flood())
    eve.flood()


@attack
def etcd_connections(eve):
    for _ in range(eve.sizes.connections + 100):
        c = eve.grpc()
        c.send(c.call(AUTH + "AuthStatus"), c.call(KV + "Range", field(1, "/q/eve-0")))
        eve.pace()
    eve.fill(CLOSED)


@attack
def silent_connections(eve):
    for address in eve.node.client, eve.node.nats:
        for _ in range(eve.sizes.connections + 600):
            eve.tcp(address)
            eve.pace()
        eve.fill(CLOSED)
        eve.disconnect()


@attack
def etcd_buffers(eve):
    """Makes the node hold unfinished requests and unread responses."""
    for _ in range(eve.sizes.memory_bytes // MIB):
        eve.tcp(eve.node.client, reads=False).send(eve.rng.choice(etcd_abuse.MEMORY)({"token": eve.token()}))
    eve.fill(CLOSED)


@attack
def logins(eve):
    for c in crowd(eve, eve.grpc):
        passwords = repeat(PASSWORD) if eve.rng.random() < 0.5 else map(str, count())
        c.send(map(c.call, repeat(AUTH + "Authenticate", 400), (field(1, NAME) + field(2, p) for p in passwords)))
    for i in range(eve.sizes.crowd):
        eve.tcp(eve.node.nats).send(hello(**{"user": "bob", "pass": str(i)}))
    eve.fill("authentication failed")


@attack_with_role
def leases(eve):
    """Takes leases up to the limit, lists them and renews them. The leases then expire together."""
    def grant():
        for c in crowd(eve, eve.grpc):
            c.send(map(c.call, repeat(LEASE + "LeaseGrant"), (field(1, eve.sizes.lease_s) for _ in count())))

    # If Raft is slow for a moment, the node closes all flooding connections before they have reached the limit.
    grant()
    eve.fill("too many leases", renew=grant)
    for c in crowd(eve, eve.grpc):
        c.send(c.call(LEASE + "LeaseKeepAlive", field(1, 1), end=False), c.more(field(1, 1), 1000),
               map(c.call, repeat(LEASE + "LeaseLeases")))
    eve.flood()


@attack
def locks_and_elections(eve):
    for c in crowd(eve, eve.grpc):
        name = eve.rng.choice(("/q/eve-0", "/q/eve-0/c", DEFINITIONS + "eve-0", "/q/eve-" + "n" * 60000))
        methods = [method for method in operations.GRPC_METHODS if method.startswith("/v3")]
        c.send(map(c.call, cycle(methods), repeat(field(1, name))))
    eve.fill("gRPC status")


@attack_with_role
def watches(eve):
    """Watches her own records with the most watches, and then changes a record."""
    create = field(1, field(1, "/q/eve-") + field(2, "/q/eve.") + field(4, 1) + field(6, 1))
    for c in crowd(eve, eve.grpc):
        c.send(c.call(WATCH, create, end=False), c.more(field(3, b""), 100), repeat(c.more(create, 500)))
    eve.fill("too many watches")
    c = eve.grpc()
    c.send(map(c.put, repeat(f"/q/eve-0/c/{uuid.UUID(int=1)}"), (f";prefetch={i}" for i in count())))
    eve.flood()


@attack_with_role
def definition_history(eve):
    """Rewrites definitions of the largest size: one at a time until the store refuses, and then many at once."""
    put = post(eve, "/v3/kv/put", {"key": b64(DEFINITIONS + "eve-0"), "value": b64("{" + " " * 16000 + "}")})
    eve.tcp(eve.node.client).react("200 OK", lambda: put).send(put)
    eve.reach(QUOTA)
    for c in crowd(eve, eve.grpc):
        c.send(map(c.put, cycle(DEFINITIONS + queue for queue in QUEUES), repeat("{" + " " * 16000 + "}")))
    eve.flood()


@attack_with_role
def largest_txns(eve):
    """Reads a definition and her records, sorted by value, in txns with the most operations and compares."""
    define(eve, "eve-0", stream={"description": "d" * 4000})
    reads = [field(1, DEFINITIONS + "eve-0"), field(1, "/q/eve-") + field(2, "/q/eve.") + field(5, 2) + field(6, 4)]
    compare = field(1, field(2, 3) + field(3, DEFINITIONS + "eve-0") + field(7, b"v" * 8000))
    txns = [*(etcd_abuse.nested_txn(lambda read=read: field(1, read), 3, 124) for read in reads), compare * 128]
    for c in crowd(eve, eve.grpc):
        c.send(map(c.call, repeat(KV + "Txn"), cycle(txns)))
    eve.fill("dddd")


@attack_with_role
def consumer_records(eve):
    """Stores the largest settings for absent consumers, and reads all of them again and again."""
    settings = f";cap={'c' * 255};match={'m' * 255};name={'n' * 63}"
    for c in crowd(eve, eve.grpc):
        c.send(map(c.put, (f"/q/eve-1/c/{new_uuid(eve)}" for _ in count()), repeat(settings)))
    eve.fill(QUOTA)
    for c in crowd(eve, eve.grpc):
        c.send(map(c.call, repeat(KV + "Range"), repeat(field(1, "/q/eve-") + field(2, "/q/eve.") + field(5, 2) + field(6, 4))))
    eve.flood()


@attack_with_role
def record_history(eve):
    for c in crowd(eve, eve.grpc):
        c.send(map(c.put, cycle(("/q/eve-0", f"/q/eve-0/c/{uuid.UUID(int=1)}")), cycle((";pinned", f";match={'m' * 255}"))))
    eve.flood()


def consume(eve, c, queue, settings=";prefetch=1000000"):
    key = f"/q/{queue}/c/{new_uuid(eve)}"
    return c.send(c.put(key, settings), c.call(WATCH, field(1, field(1, key)), end=False))


@attack_with_role
def etcd_consumers(eve):
    c = eve.grpc()
    c.send(c.call(WATCH, field(1, field(1, f"/q/eve-2/c/{new_uuid(eve)}")), end=False) for _ in count())
    eve.fill(QUOTA)


@attack_with_role
def largest_etcd_messages(eve):
    """Fills a queue, and then gets, returns and acks the messages with their values."""
    batch = b"".join(field(2, field(2, field(1, f"/q/eve-0/p/{i}") + field(2, eve.large_request[:11000]))) for i in range(128))
    put = field(1, "/q/eve-0/p/k") + field(2, eve.large_request)
    for c in [eve.grpc() for _ in range(4)]:
        c.send(itertools.starmap(c.call, cycle([(KV + "Put", put), (KV + "Txn", batch)])))
    eve.fill(*FULL)
    c = consume(eve, eve.grpc(), "eve-0")
    c.react(r"(/q/eve-0/c/[-\w]+/\d+/k)", lambda key: c.call(KV + "Range", field(1, key)) + c.put(key, "extend") + c.delete(key))
    eve.fill("xxxx")


@attack_with_role
def largest_etcd_jobs(eve):
    """Submits the JSON that takes longest to convert, and responds with the same."""
    data = eve.rng.choice(([[]] * (len(eve.large_request) // 5), "\u0001" * (len(eve.large_request) // 7)))
    envelope = json.dumps({"v": 1, "ttl_ms": HOUR_MS, "reply_to": "eve-1", "data": data,
                           "headers": {f"{i:x}": "" for i in range(5000)}})
    consume(eve, eve.grpc(reads=False), "eve-1")
    worker = consume(eve, eve.grpc(), "eve-0", ";prefetch=4")
    worker.react(r"(/q/eve-0/c/[-\w]+/\d+/job\d+\.)", lambda key: worker.put(key + "/0", json.dumps({"v": 1, "data": data})))
    eve.nats().send(b"SUB $RP.JOB.eve-0 workers w\r\n")
    requester = eve.grpc()
    requester.send(requester.put(f"/q/eve-0/p/job{i}.", envelope) for i in count())
    eve.fill(*FULL)
    requester.send(requester.delete(f"/q/eve-0/p/job{i}.") for i in count())
    eve.flood()


def costly_text(eve):
    """Returns a message of the largest size that takes longest to convert: text with escapes in random places."""
    block = bytes(eve.rng.choices(b'abcd "\n', k=10000))
    return block * (len(eve.large) // len(block))


def read_repeatedly(eve, key):
    """Reads a key many times at once, with gRPC and as JSON, and takes the responses only on some connections."""
    for reads in True, False:
        c = eve.grpc(reads=reads)
        c.send(b"".join(c.call(KV + "Range", field(1, key)) for _ in range(16)))
        eve.tcp(eve.node.client, reads).send(post(eve, "/v3/kv/range", {"key": b64(key)}) * 2)
    eve.flood(drops=False)
    eve.settle()
    eve.flood()


@attack_with_role
def reading_largest_task_results(eve):
    result = costly_text(eve)
    worker = eve.nats().react(r"MSG \S+ w (\S+) ", lambda subject: frame(subject, result))
    worker.send(b"SUB $RP.JOB.eve-0 workers w\r\n",
                frame("$RP.TASK.SUBMIT.eve-0", b"", "_r", header_block({"Ringpost-Task-Id": "t"})))
    eve.reach("MSG $RP.JOB")
    c = eve.grpc()
    c.send(c.call(KV + "Range", field(1, "/q/eve-0/t/t/;wait_ms=60000")))
    eve.reach('"result":')
    read_repeatedly(eve, "/q/eve-0/t/t")


@attack_with_role
def reading_largest_jobs(eve):
    """Her etcd workers receive jobs from NATS. She reads a job again and again, and rejects the others."""
    delivered, keys = r"(/q/eve-0/c/[-\w]+/\d+/\w*)", []
    job = frame("$RP.JOB.eve-0", costly_text(eve), "_r", header_block({"Ringpost-Timeout-Ms": HOUR_MS, "Ringpost-Wait": "true"}))
    consume(eve, eve.grpc(), "eve-0", ";prefetch=1").react(delivered, lambda key: keys.append(key) or b"")
    requester = eve.nats().send(job)
    eve.reach('"data":')
    for key in keys:
        read_repeatedly(eve, key)
    for c in [eve.grpc() for _ in range(4)]:
        consume(eve, c, "eve-0", ";prefetch=2").react(delivered, lambda key, c=c: c.put(key, "reject"))
    requester.send(repeat(job, 8))
    eve.finish()
    eve.settle()


# ---- Core NATS ----

@attack
def nats_connections(eve):
    for _ in range(eve.sizes.connections + 100):
        eve.nats()
        eve.pace()
    eve.fill(CLOSED)


@attack
def every_nats_verb(eve):
    lines = [b"PING\r\n", b"PONG\r\n", b"SUB _a.*.b g 1\r\nUNSUB 1\r\n", b"UNSUB r 1000000000\r\n", frame("_r"),
             frame("_nobody", b"", "_r"), frame("_r", b"", "_r", headers_of(eve)), frame("forbidden"), b"SUB forbidden 2\r\n",
             frame("$RP.PUB.bob-durable", b"", "_r"), frame("$RP.JOB.bob-durable", b"", "_r"), b"SUB $RP.JOB.bob-durable g 3\r\n",
             hello(**{"user": NAME, "pass": PASSWORD, "name": "n" * 3000})]
    for line in lines + eve.rng.choices(lines, k=eve.sizes.crowd):
        eve.nats().send(endless(line))
    eve.fill("PONG")


@attack
def subscriptions(eve):
    """Subscribes up to the limit, to short subjects and to those with the most tokens."""
    for i, c in enumerate(crowd(eve, eve.nats)):
        tail = eve.rng.choice((b"", b".*", b".a" * 120))
        c.send(map(b"SUB _%d-%d%s %d\r\n".__mod__, zip(repeat(i), count(), repeat(tail), count())))
    eve.fill(*NATS_REFUSALS)


@attack
def wildcards(eve):
    """Publishes to a subject that every pattern matches up to its last token."""
    patterns = zip(range(eve.sizes.subscriptions), cycle(map(".".join, itertools.product("a*", repeat=14))))
    eve.nats(eve.rng.choice(eve.nodes)).send((f"SUB _x.{p}.{i} {i}\r\n".encode() for i, p in patterns), b"PING\r\n")
    eve.reach("PONG", *NATS_REFUSALS)
    for c in crowd(eve, eve.nats):
        c.send(endless(frame("_x" + ".a" * 14 + ".y")))
    eve.flood()


def fan_out(eve, group, payload):
    for node in eve.node, eve.rng.choice(eve.nodes):
        lines = (f"SUB _f {group(i)} {i}\r\n".encode() for i in range(eve.sizes.subscriptions // 2))
        eve.nats(node).send(lines, b"PING\r\n")
        eve.reach("PONG", *NATS_REFUSALS)
    for c in crowd(eve, eve.nats):
        c.send(endless(frame("_f", payload, "_r")))
    eve.flood()
    eve.reach("MSG _f", CLOSED)


@attack
def fan_out_of_small_messages(eve):
    fan_out(eve, lambda i: "", b"")


@attack
def fan_out_of_large_messages(eve):
    fan_out(eve, lambda i: "", eve.large[:eve.rng.choice((16 * KIB - 1, len(eve.large)))])


@attack
def fan_out_to_queue_groups(eve):
    groups = eve.rng.choice((1, 100, 1000000))
    fan_out(eve, lambda i: f"g{i % groups}", b"")


@attack
def slow_subscribers(eve):
    subscribers = [eve.nats(eve.rng.choice((eve.node, *eve.nodes)), reads=False).send(b"SUB _slow 1\r\n")
                   for _ in range(eve.sizes.memory_bytes // MIB)]
    eve.settle()

    def check_subscribers():
        """A client that does not read notices the end of its connection only when it writes."""
        for c in subscribers:
            c.send(b"PONG\r\n")
        return b""

    for size in 1000, 15 * KIB, len(eve.large):
        messages = frame("_slow", eve.large[:size]) * (1 + 100 * KIB // size)
        eve.nats().react("PONG", check_subscribers).send(endless(messages, b"PING\r\n"))
    eve.fill(CLOSED)


@attack
def unfinished_nats_messages(eve):
    unfinished = frame("_r", eve.large)[:-1]
    for _ in range(eve.sizes.memory_bytes // MIB):
        eve.nats().send(unfinished)
    eve.fill(CLOSED)


# ---- JetStream ----

def add_stream(eve, name, consumer=None, **config):
    """Creates a stream with the subjects NAME.>, and its consumer "w". The storage is random unless `config` has one."""
    storage = {} if "storage" in config else eve.rng.choice(STORAGE)
    config = {"name": name, "subjects": [f"{name}.>"], "retention": "workqueue", "allow_direct": True, **storage, **config}
    consumer = {"durable_name": "w", "ack_policy": "explicit", "max_ack_pending": -1, **(consumer or {})}
    c = eve.nats().send(frame(f"{API}STREAM.CREATE.{name}", config, "_r"))
    eve.reach('"config"')
    c.send(frame(f"{API}CONSUMER.CREATE.{name}.w", {"stream_name": name, "config": consumer}, "_r"))
    eve.reach('"config"')
    return c


def publish(eve, messages):
    """Publishes until the quota is used up. Only some messages need a reply for that."""
    eve.nats().send(frame(subject, data, "_r" if i % 64 == 0 or len(data) > KIB else "", header_block(headers))
                    for i, (subject, data, headers) in enumerate(messages))
    eve.fill(*FULL)


def fill_with_empty_messages(eve, stream):
    eve.nats().send(endless(frame(f"{stream}.k") * 1000 + frame(f"{stream}.k", b"", "_r")))
    eve.fill(*FULL)


def pull(stream, **request):
    return frame(f"{API}CONSUMER.MSG.NEXT.{stream}.w", {"batch": 1000000, "expires": HOUR_MS * MS, **request}, "_r")


@attack
def every_api_request(eve):
    bodies = [{"name": "eve-0", "stream_name": "eve-0", "retention": "workqueue", "seq": 1,
               "config": {"durable_name": "w", "ack_policy": "explicit"}}, {"x": [[]] * 2000}, b""]
    requests = [frame(".".join([API + name, "eve-0", "w"][:1 + names]), body, "_r")
                for name, names in operations.API_REQUESTS.items() for body in bodies]
    acks = [frame("$JS.ACK.eve-0.w.1.1.1.1.1", ack, "_r") for ack in operations.ACKS]
    for c in crowd(eve, eve.nats):
        c.send(endless(*shuffled(eve, requests + acks)))
    eve.fill("io.nats.jetstream")


@attack_with_role
def jetstream_consumers(eve):
    """Creates the largest consumers up to the quota, and lists them."""
    c = add_stream(eve, "eve-3", {"filter_subject": "eve-3.w"}, storage="memory")
    c.send(frame(f"{API}CONSUMER.CREATE.eve-3.c{i}", {"stream_name": "eve-3", "config": {
        "durable_name": f"c{i}", "ack_policy": "explicit", "filter_subjects": [f"eve-3.{i}.*.{k}" for k in range(16)],
        "backoff": [MS * 1000] * 64, "metadata": {f"m{k}": "v" * 150 for k in range(30)}}}, "_r") for i in count())
    eve.fill(QUOTA)
    for c in crowd(eve, eve.nats):
        c.send(endless(frame(f"{API}CONSUMER.{eve.rng.choice(('LIST', 'NAMES'))}.eve-3", b"", "_r")))
    eve.fill('"consumers"')


@attack_with_role
def empty_messages(eve):
    """Fills a stream with the most messages, searches them, and removes them."""
    c = add_stream(eve, "eve-0")
    fill_with_empty_messages(eve, "eve-0")
    searches = [("STREAM.MSG.GET", {"last_by_subj": "eve-0.none"}), ("DIRECT.GET", {"seq": 1, "next_by_subj": "eve-0.*.none"}),
                ("STREAM.PURGE", {"filter": "eve-0.none"}), ("STREAM.MSG.DELETE", {"seq": 1 << 40})]
    for other, (name, request) in zip(crowd(eve, eve.nats), cycle(searches)):
        other.send(frame(f"{API}{name}.eve-0", request, "_r"))
    eve.flood()
    c.send(frame(f"{API}STREAM.{eve.rng.choice(('PURGE', 'DELETE'))}.eve-0", b"", "_r"))
    eve.flood()


@attack_with_role
def message_groups(eve):
    add_stream(eve, "eve-0")
    publish(eve, (("eve-0.k", b"", {"Ringpost-Group": f"{i:x}", "Ringpost-Priority": i % 10, "Ringpost-Affinity": f"{i:x}"})
                  for i in count()))


@attack_with_role
def message_ids(eve):
    """The ids outlive their messages."""
    add_stream(eve, "eve-0", max_msgs=1, discard="old", duplicate_window=HOUR_MS * MS)
    ids = eve.sizes.memory_bytes // 4 // 254
    eve.nats().send((frame("eve-0.k", b"", "", header_block({"Nats-Msg-Id": f"{i:254x}".replace(" ", "0")})) for i in range(ids)),
                    frame("eve-0.k", b"", "_r"))
    eve.fill('"seq"', QUOTA)


@attack_with_role
def largest_stream_messages(eve):
    add_stream(eve, "eve-0")
    eve.nats().send(endless(frame("eve-0." + "k" * 249, eve.large, "_r", headers_of(eve))))
    eve.fill(*FULL)
    for c in crowd(eve, eve.nats, reads=eve.rng.random() < 0.5):
        name = eve.rng.choice(("STREAM.MSG.GET", "DIRECT.GET"))
        c.send(endless(frame(f"{API}{name}.eve-0", {"next_by_subj": "eve-0.>"}, "_r")))
    eve.flood()


@attack_with_role
def mass_redelivery(eve):
    """Takes all messages of a full stream without acking them, and disconnects."""
    add_stream(eve, "eve-0", {"ack_wait": HOUR_MS * MS})
    fill_with_empty_messages(eve, "eve-0")
    consumers = [eve.nats(eve.rng.choice(eve.nodes)).send(pull("eve-0")) for _ in range(eve.sizes.crowd)]
    eve.fill("$JS.ACK")
    eve.settle()
    eve.disconnect(consumers)


@attack_with_role
def every_ack(eve):
    add_stream(eve, "eve-0", {"ack_wait": 50 * MS})
    eve.nats().send(frame("eve-0.k") * 20000)
    acks = cycle([*operations.ACKS, f'-NAK {{"delay":{HOUR_MS * MS}}}', "+TERM " + "r" * 4000])
    for c in crowd(eve, eve.nats):
        c.react(r" (\$JS\.ACK\S+) ", lambda subject: frame(subject, next(acks), "_r")).send(pull("eve-0", batch=2000))
    eve.fill("$JS.ACK")


@attack_with_role
def dead_letters(eve):
    """Lets a full queue expire at one moment, into a chain of dead-letter queues."""
    add_stream(eve, "eve-0")
    fill_with_empty_messages(eve, "eve-0")
    define(eve, "eve-1", ttl_ms=1, dead_letter="eve-2")
    define(eve, "eve-0", ttl_ms=1, dead_letter="eve-1")
    eve.flood()
    eve.settle()


@attack_with_role
def conversion(eve):
    """Makes a memory queue durable that is full of message ids."""
    add_stream(eve, "eve-0", storage="memory")
    publish(eve, (("eve-0.k", b"", {"Nats-Msg-Id": f"{i:x}"}) for i in count()))
    define(eve, "eve-0", durability="replicated")
    eve.flood()
    eve.settle()


@attack_with_role
def delayed_messages(eve):
    add_stream(eve, "eve-0")
    publish(eve, (("eve-0.k", b"", {"Ringpost-Delay-Ms": 1 + i % 2000}) for i in count()))


@attack_with_role
def pull_requests(eve):
    add_stream(eve, "eve-0", {"max_waiting": 1000000})
    for c in crowd(eve, eve.nats):
        c.send(endless(pull("eve-0", idle_heartbeat=50 * MS)))
    eve.fill("NATS/1.0 409", *NATS_REFUSALS)


@attack_with_role
def push_subscriptions(eve):
    add_stream(eve, "eve-0", {"deliver_subject": "_push", "deliver_group": "g", "idle_heartbeat": 100 * MS})
    for c in crowd(eve, eve.nats):
        c.send(b"SUB _push g %d\r\n" % i for i in count())
    eve.fill(*NATS_REFUSALS)
    eve.nats().send(endless(frame("eve-0.k")))
    eve.flood()


# ---- Jobs over NATS ----

def command(session, text, data=b"", headers=b""):
    return frame(f"$RP.C.{session}.{text}", data, "", headers)


def session(eve, number, role, **members):
    return command(number, "open", {"role": role, "token": new_uuid(eve).hex, **members})


def worker(eve, number=1, **members):
    return session(eve, number, "worker", **{"queue": "eve-0", "slots": 1000000, "abilities": ["exact_slots"], **members})


def jobs(headers=lambda i: None):
    return (command(1, f"submit.{i}.{HOUR_MS}.eve-0", b"", header_block(headers(i))) for i in count(1))


@attack
def requester_sessions(eve):
    for c in crowd(eve, eve.nats):
        c.send(session(eve, i, "requester") for i in count(1))
    eve.fill("OVERLOADED", CLOSED)


@attack
def every_session_command(eve):
    arguments = {"submit": ".1.1.eve-0", "chunks": ".1.0.1", "sync": ".1.0.1", "final": ".1.0.1", "error": ".1.0",
                 "retry": ".1.1", "slots": ".1000000.0.0", "return": ".1.2", "stop": "", "close": "", "open": "",
                 "resubmit": ".1.0.1.eve-0"}
    of_requesters = ("submit", "resubmit", "rejoin", "cancel", "pause", "continue", "mark")
    for verb in operations.SESSION_COMMANDS:
        opening = session(eve, 1, "requester", abilities=["recovery"]) if verb in of_requesters else worker(eve)
        eve.nats().send(opening, endless(command(1, verb + arguments.get(verb, ".1"), "code\nreason")))
    eve.fill("$RP.E.1.open")


@attack_with_role
def resuming_sessions(eve):
    """Resumes with the longest list of jobs, and opens and closes sessions."""
    listed = [[i, 0] for i in range(1, 32769)]
    for c in crowd(eve, eve.nats):
        members = eve.rng.choice(({}, {"jobs": listed, "inbox": "inbox:" + new_uuid(eve).hex}))
        opening = json.dumps({"role": "requester", "token": new_uuid(eve).hex, **members})
        c.send(map(lambda i, text: command(i, "open", text) + command(i, "close"), count(1), repeat(opening)))
    eve.fill("$RP.E.")


@attack_with_role
def invented_inboxes(eve):
    """Opens and closes sessions that resume inboxes of nodes which have never existed."""
    def opening():
        return json.dumps({"role": "requester", "token": new_uuid(eve).hex, "inbox": "inbox:" + new_uuid(eve).hex})

    for c in crowd(eve, eve.nats):
        c.send(command(i, "open", opening()) + command(i, "close") for i in count(1))
    eve.fill("$RP.E.")


@attack_with_role
def waiting_jobs(eve):
    """Submits jobs that none of the most workers can run. All jobs are cancelled when she disconnects."""
    eve.nats().send(worker(eve, i, capabilities=[f"c{i}-{k}" for k in range(16)]) for i in count(1))
    eve.fill(QUOTA)
    for c in crowd(eve, eve.nats):
        c.send(session(eve, 1, "requester"),
               jobs(lambda i: {"Ringpost-Need": f"n{i % 5000}", "Ringpost-Wait": "true", "Ringpost-Group": f"{i:x}"}))
    eve.fill(*FULL)


@attack_with_role
def rejoins(eve):
    """Rejoins workers that do not exist, and her own worker, which has no free slot and never answers."""
    def flood(ticket):
        return (command(1, f"rejoin.{i}.1.{i}.0.0.{HOUR_MS}.eve-0", f"{'0' * 32} {ticket}") for i in count(1))

    def keep(ticket):
        tickets.append(ticket)
        return b""

    tickets = ["0" * 64]
    c = eve.nats(eve.rng.choice(eve.nodes)).send(worker(eve, slots=1, abilities=["exact_slots", "recovery"]))
    c.react(r"\$RP\.E\.1\.job\.(\d+)\.", lambda job: command(1, f"ticket.{job}", "1" * 32))
    eve.nats().react(r"(\w{32}1{32})", keep).send(session(eve, 1, "requester", abilities=["recovery"]), next(jobs()))
    eve.fill("1" * 32)
    for c, ticket in zip(crowd(eve, eve.nats), itertools.cycle(tickets)):
        c.send(session(eve, 1, "requester", abilities=["recovery"]), flood(ticket))
    eve.fill("$RP.E.1.rejoin.")
    eve.flood()


@attack_with_role
def plain_job_requests(eve):
    for c in crowd(eve, eve.nats):
        c.send(endless(frame("$RP.JOB.eve-0", eve.large[:eve.rng.choice((0, len(eve.large)))], "_r", headers_of(eve))))
    eve.fill(*FULL)
    for c in crowd(eve, eve.nats):
        c.react(r"MSG \S+ w (\S+) ", lambda subject: frame(subject, eve.large)).send(b"SUB $RP.JOB.eve-0 workers w\r\n")
    eve.fill("MSG $RP.JOB")


@attack_with_role
def unconfirmed_chunks(eve):
    """The requesters read the chunks of their jobs, but never confirm them."""
    sizes = eve.rng.choice(([len(eve.large)], [200 * KIB], [1] * 256))
    payload = b"".join(struct.pack(">I", size) + eve.large[:size] for size in sizes[:-1]) + eve.large[:sizes[-1]]
    c = eve.nats(eve.rng.choice(eve.nodes)).send(worker(eve))
    c.react(r"\$RP\.E\.1\.job\.(\d+)\.", lambda job: command(1, f"sync.{job}.0.{len(sizes)}", payload))
    jobs_each = 2 * eve.sizes.memory_bytes // eve.sizes.crowd // max(len(payload), 8 * KIB)
    for c in crowd(eve, eve.nats):
        c.send(session(eve, 1, "requester"), itertools.islice(jobs(), jobs_each))
    eve.fill(".resend.", QUOTA, "OVERLOADED", CLOSED)


# ---- Shared memory ----

def shm_job(queue, data=b"", ttl_ms=HOUR_MS):
    return struct.pack("=QIHHBBBBB", ttl_ms, 0, 0, 0, len(queue), 0, 0, 0, 0) + queue + data


def tagged(request, tag):
    return request[:6] + struct.pack("=H", tag) + request[8:]


@attack
def shm_connections(eve):
    for _ in range(260):
        if not eve.shm().sock:
            break
    eve.fill(CLOSED)


@attack
def every_shm_request(eve):
    for c in crowd(eve, eve.shm):
        name, _, *others, unsubscribe = shm_wire.valid_records(b"eve-0")
        subscribe = shm_wire.subscribe(b"eve-0", settings=b";prefetch=100000;exact_slots", uuid=new_uuid(eve).bytes)
        outsize = [c.raw.outsize(record(shm_wire.PUBLISH, shm_wire.message(bytes(40000)), arg=1))] * 8 if c.sock else []
        c.send(name, subscribe, *outsize, *(map(tagged, repeat(request), range(256)) for request in shuffled(eve, others)),
               unsubscribe)
    eve.fill("event ")


@attack
def shm_queue_names(eve):
    names = b"".join(record(shm_wire.NAME_QUEUE, b"eve-%044d" % i, target=i) for i in range(16384))
    for c in crowd(eve, eve.shm):
        c.send(endless(names))
    eve.flood()


@attack_with_role
def shm_messages(eve):
    """Publishes the largest batches and messages, for consumers that never read."""
    define(eve, "eve-0", durability=eve.rng.choice(("memory", "replicated", "disk")))
    batches = [record(shm_wire.PUBLISH, shm_wire.message(b"") * 256, arg=256),
               record(shm_wire.PUBLISH, shm_wire.message(eve.large_request), arg=1)]
    for c in crowd(eve, eve.shm):
        c.send(record(shm_wire.NAME_QUEUE, b"eve-0"), endless(eve.rng.choice(batches)))
    eve.fill(*FULL)
    for c in crowd(eve, eve.shm, reads=False):
        c.send(shm_wire.subscribe(b"eve-0", uuid=new_uuid(eve).bytes))
    eve.flood()
    eve.settle()


@attack_with_role
def shm_consumers(eve):
    for c in crowd(eve, eve.shm):
        c.send(shm_wire.subscribe(b"eve-2", i, uuid=new_uuid(eve).bytes) for i in range(256))
    eve.fill(QUOTA)


@attack_with_role
def shm_jobs(eve):
    """All requesters but one never read the largest chunks of their jobs."""
    c = eve.shm().send(shm_wire.subscribe(b"eve-0", uuid=new_uuid(eve).bytes))
    chunk = shm_wire.message(eve.large_request, key=b"", flags=8)
    c.react(r"event 2 of 0 id (\d+) ", lambda job: record(shm_wire.RESPOND, chunk, arg=1, message_id=int(job)))
    for c in *crowd(eve, eve.shm, reads=False), eve.shm():
        c.send(tagged(record(shm_wire.SUBMIT, shm_job(b"eve-0")), i) for i in range(1024))
    eve.fill(*FULL, CLOSED)


# ---- All features together ----

@attack_with_role
def mixed_features(eve):
    mixer = Mixer(eve, QUEUES)
    for _ in range(4):
        mixer.run(300)
        eve.finish()
    eve.settle()


# ---- The most queues. An empty queue counts for minutes, so this attack first uses the names of the others ----

@attack_with_role
def queues_and_definitions(eve):
    c = eve.nats()
    for queue in QUEUES:
        c.send(frame(f"$RP.PUB.{queue}", b"", "_r"))
        eve.reach('"id"')
    c.send(frame(f"{API}STREAM.CREATE.eve-{i}", {"name": f"eve-{i}", "retention": "workqueue", **eve.rng.choice(STORAGE),
                                                 "subjects": [f"eve-{i}.*.{k}.{'s' * 200}" for k in range(32)]}, "_r")
           for i in count(len(QUEUES)))
    eve.fill(QUOTA)
    c.send(frame(f"$RP.PUB.eve-{i}", b"", "_r") for i in count())
    eve.fill(QUOTA)
    for c in crowd(eve, eve.nats):
        c.send(endless(frame(f"{API}STREAM.LIST", b"", "_r")))
    eve.fill('"streams"')


def stock_up(eve):
    """Uses up the quota on each node, with queues of each durability, so that a drain or a failover must move the most."""
    for eve.node, queue, storage in zip(eve.nodes, QUEUES, shuffled(eve, STORAGE)):
        add_stream(eve, queue, **storage)
        size = eve.rng.choice((0, 1000, len(eve.large)))
        publish(eve, ((f"{queue}.k", eve.large[:size], {"Ringpost-Group": f"{i:x}"}) for i in count()))


# During a drain and a failover, she keeps what one of the first attacks has taken on each node, and repeats the others.
HOARDS = ["subscriptions", "requester_sessions", "unfinished_nats_messages", "etcd_buffers", "nats_connections"]
FLOODS = ["every_grpc_method", "every_page", "every_nats_verb", "every_api_request", "every_session_command", "every_shm_request",
          "http2_frames", "record_history", "fan_out_of_small_messages"]
