# SPDX-License-Identifier: Apache-2.0
"""Sends the same core NATS operations to ringpostd and to nats-server, and compares what every connection receives.

The first part sends unusual and malformed lines, each on a new connection. The second part sends random operations
on several connections, to one node with three shards and then to two nodes.
"""
import collections
import contextlib
import itertools
import random

import pytest

from clients.differences import SEED, differs, documented, nats_server, tolerated
from clients.programs import DOWNLOADS
from harness.common import wait_until
from harness.nats_wire import Client, Closed, connect, frame, header_block, make_cluster

pytestmark = [*DOWNLOADS, pytest.mark.long]

RANDOM_OPERATIONS = 400
PAYLOAD_BYTES = 1 << 20
HEADER = header_block({"A": "b"})
LITERALS = ["a", "b", "a.a", "a.b", "b.a", "a.b.c", "a.a.a", "ab", "a.*x", "a/b;c", "é.b", "_x.a", "$SRV.PING"]
PATTERNS = LITERALS + ["*", "a.*", "a.>", "*.a", "*.*", "*.*.*", "a.*.c", "*.b.>", "a.b.c.>", "_x.*"]
# No pattern matches the subjects under this prefix.
MARK = "m.m.m"
OPTIONS = [{}, {}, {"echo": False}, {"verbose": True}, {"headers": False, "no_responders": False}, {"no_responders": False}]

# Each entry is the input of one connection, or a pair of CONNECT options and the input.
ALL = b"SUB > 9\r\n"
LINES = [
    *(b"SUB %s 1\r\nPUB a.b 0\r\n\r\n" % s for s in (
        b"a..b", b".a", b"a.", b".", b"a.>.b", b">.a", b"a.b*", b"a.>b", b"**", b"a.b q", b"a.b  q ", b"a.b\tq", b"a.b q.*")),
    *((options, ALL + b"PUB %s 0\r\n\r\n" % s) for options in ({}, {"pedantic": False})
      for s in (b"a..b", b".a", b"a.", b"a.*", b"a.>", b">", b"*.a", b"a.b*")),
    *(ALL + b"PUB a %s 0\r\n\r\n" % reply for reply in (b"r.*", b"r..s", b"r" * 255)),
    b"SUB a.* 1\r\nSUB a.b 2\r\nSUB a.> 3\r\nPUB a.* 0\r\n\r\n",
    b"sub a 1\r\npub a 1\r\nx\r\nunsub 1\r\npub a 0\r\n\r\n",
    b"SUB\ta\t1\r\nPUB  a \t 1 \r\nx\r\n",
    b"SUB a 1\nPUB a 1\r\nx\r\n",
    b"SUB a name\r\nPUB a 001\r\nx\r\n",
    b"SUB a 1\r\nSUB b 1\r\nPUB a 0\r\n\r\nPUB b 0\r\n\r\n",
    *(b"SUB a%s 1\r\nPUB a 0\r\n\r\nUNSUB 1 %s\r\n" % (queue, count) + b"PUB a r 0\r\n\r\n" * 4
      for queue in (b"", b" q") for count in (b"0", b"1", b"3")),
    b"SUB a 1\r\nUNSUB 1 1\r\nUNSUB 1 3\r\n" + b"PUB a 0\r\n\r\n" * 4,
    b"SUB a 1\r\nUNSUB 1 1\r\nPUB a 0\r\n\r\nSUB b 1\r\nPUB b 0\r\n\r\n",
    b"UNSUB 7\r\nUNSUB 7 1\r\nPONG\r\n",
    *((options, b"SUB %s 1\r\nPUB nobody %s 0\r\n\r\n" % pair) for options in ({}, {"echo": False}, {"no_responders": False})
      for pair in ((b"r", b"r"), (b"r.*", b"r.1"), (b"r q", b"r"), (b"r", b"other"), (b"nobody", b"r"))),
    ({"echo": False}, b"SUB r 1\r\nSUB a 2\r\nSUB a q 3\r\nPUB a r 0\r\n\r\n"),
    ({"verbose": True}, b"SUB a 1\r\nPUB a 0\r\n\r\nUNSUB 1\r\nUNSUB 1\r\nPONG\r\n"),
    ({"verbose": True}, b"SUB a..b 1\r\nPUB a.* 0\r\n\r\n"),
    *(ALL + frame("a", b"x", headers=block) for block in (
        b"NATS/1.0\r\n\r\n", b"NATS/1.0 408 Late\r\n\r\n", b"NATS/1.0\r\nA:b\r\n c\r\nA:  d\r\n\r\n", b"nonsense")),
    ALL + b"HPUB a 0 1\r\nx\r\n",
    *(ALL + frame("a", bytes(PAYLOAD_BYTES - len(block)), headers=block) for block in (b"", HEADER)),
    b"PUB a %d\r\n" % (PAYLOAD_BYTES + 1),
    b"HPUB a 12 %d\r\n" % (PAYLOAD_BYTES + 1),
    ALL + frame("a" * 255), ALL + frame(".".join("a" * 100)),
    b"SUB %s 1\r\n" % (b"a" * 5000),
    b"HELLO\r\n", b"MSG a 1 0\r\n\r\n", b"\xff\x00\r\n",
]
# Both servers close the connection.
MALFORMED = [b"SUB", b"SUB a", b"SUB a q 1 2", b"UNSUB", b"UNSUB 1 2 3", b"PUB", b"PUB a", b"PUB a x", b"PUB a -1",
             b"PUB a r s 0\r\n", b"PUB a 1\r\nxy", b"PUB a 99999999999999999999", b"HPUB a 1", b"HPUB a 5 4\r\nabcd"]
# Only Ringpost sends an error, and the name says why.
STRICTER = {
    "limits": [frame("a" * 256), frame("a", reply="r" * 256), b"SUB %s 1\r\n" % (b"a" * 256),
               b"SUB a %s 1\r\n" % (b"q" * 256), b"SUB a %s\r\n" % (b"1" * 33)],
    "unsub-count": [b"UNSUB 1 x\r\n", b"UNSUB 1 -1\r\n"],
}
# Only nats-server closes the connection.
WITHOUT_HEADERS = [({"headers": False}, b""), ({"headers": False, "no_responders": False}, frame("a", headers=HEADER))]

Transcript = collections.namedtuple("Transcript", "mail errors oks is_open")


def received(client):
    """Removes and returns the messages that a connection has read, as a list for each subscription."""
    mail = {sid: [(m.subject, m.reply, m.headers, m.data) for m in box] for sid, box in client.mail.items() if box}
    client.mail.clear()
    return mail


def transcript(address, options, data):
    """Returns what a new connection receives for its input."""
    try:
        client = Client(address, **options)
    except Closed as e:
        return Transcript({}, [e.args[0]], 0, False)
    verbs = []
    with contextlib.closing(client), contextlib.suppress(Closed, ConnectionError):
        client.send(data + b"PING\r\n")
        while verbs[-1:] != ["PONG"]:
            verbs.append(client.read())
        # nats-server removes the subscriptions of a closed connection later, so they could affect the next input.
        client.send(b"".join(b"UNSUB %s\r\n" % sid for sid in (b"1", b"2", b"3", b"9", b"name")))
        client.flush()
    return Transcript(received(client), client.errors, verbs.count("+OK"), "PONG" in verbs)


def compare_lines(*addresses):
    def check(entries, holds):
        for entry in entries:
            options, data = entry if isinstance(entry, tuple) else ({}, entry)
            theirs, ours = (transcript(address, options, data) for address in addresses)
            assert holds(theirs, ours), f"{options} {data[:120]}\nnats-server: {str(theirs)[:500]}\nringpostd: {str(ours)[:500]}"

    check(LINES, lambda theirs, ours: theirs == ours)
    differs("parser-errors")
    check([line + b"\r\n" for line in MALFORMED],
          lambda theirs, ours: not theirs.is_open and not ours.is_open and "Parser Error: " in ours.errors[0])
    for name, entries in STRICTER.items():
        differs(name)
        check(entries, lambda theirs, ours: theirs.is_open and not theirs.errors and ours.errors)
    differs("headers-option")
    check(WITHOUT_HEADERS, lambda theirs, ours: not theirs.is_open and ours.is_open)


class Side:
    """One connection for each entry of OPTIONS, divided among the nodes of a server."""

    def __init__(self, *addresses):
        self.clients = [connect(address, **options) for address, options in zip(itertools.cycle(addresses), OPTIONS)]
        self.is_cluster, self.marks = len(addresses) > 1, 0
        if not self.is_cluster:
            return
        for i, receiver in enumerate(self.clients):
            receiver.send(f"SUB {MARK}.{i} mark\r\n".encode())
        for sender, (i, receiver) in itertools.product(self.clients, enumerate(self.clients)):
            if sender is not receiver:
                self.marks += 1
                wait_until("the nodes know each other's subscriptions", lambda s=sender, r=receiver, i=i: (
                    s.send(frame(f"{MARK}.{i}", str(self.marks))) or r.flush()
                    or any(m.data == b"%d" % self.marks for m in r.mail["mark"])))

    def reach_other_nodes(self, sender):
        """Waits until the other connections have a message that has followed the sender's earlier operations."""
        self.marks += 1
        sender.send(b"".join(frame(f"{MARK}.{i}", str(self.marks)) for i in range(len(self.clients))))
        for client in self.clients:
            while client is not sender and client.take("mark").data != b"%d" % self.marks:
                pass
        sender.flush()

    def execute(self, index, data):
        """Sends operations on one connection. Returns the +OKs, and what each subscription and each group has received."""
        sender, verbs, result = self.clients[index], [], collections.defaultdict(list)
        sender.send(data + b"PING\r\n")
        while verbs[-1:] != ["PONG"]:
            verbs.append(sender.read())
        if self.is_cluster:
            self.reach_other_nodes(sender)
        for client in self.clients:
            client.flush()
        mail = [received(client) for client in self.clients]
        for i, boxes in enumerate(mail):
            boxes.pop("mark", None)
            for sid, messages in boxes.items():
                group = sid.partition("-")[2]
                # The servers choose different members of a queue group, and only some members receive headers.
                if group:
                    differs("queue-groups")
                    result[group] = sorted(result[group] + [(subject, reply, data) for subject, reply, _, data in messages])
                else:
                    result[i, sid] = messages
        # A message may have ended a subscription that had a count.
        for client, boxes in zip(self.clients, mail) if self.is_cluster else ():
            if boxes:
                self.reach_other_nodes(client)
        return verbs.count("+OK"), [client.errors for client in self.clients], dict(result)


def random_operations(rng, count):
    """Yields the index of a connection, and operations that the connection sends together."""
    sids = [set() for _ in OPTIONS]
    for serial in range(count):
        index = rng.randrange(len(OPTIONS))
        own, choice = sids[index], rng.random()
        if choice < 0.6:
            # At most one subscription matches the reply subject, because "no responders" goes to any one of them.
            reply = rng.choice(["", "", "r.r.r.r"])
            headers = HEADER if OPTIONS[index].get("headers", True) and rng.random() < 0.3 else b""
            yield index, b"".join(frame(rng.choice(LITERALS), f"{serial} {i}".ljust(rng.choice([0, 0, 0, 5000])), reply, headers)
                                  for i in range(rng.choice([1, 1, 4])))
        elif choice < 0.63:
            yield index, b"SUB r.r.r.r replies\r\n"
        elif len(own) < rng.randrange(1, 6):
            group = rng.choice(["", "", "g", "h"])
            own.add(f"{serial}-{group}")
            yield index, f"SUB {rng.choice(PATTERNS)} {group} {serial}-{group}\r\n".encode()
        else:
            sid = rng.choice(sorted(own))
            own.remove(sid)
            yield index, f"UNSUB {sid} {rng.choice(['', '', 1, 3]) if sid.endswith('-') else ''}\r\n".encode()


def compare_operations(theirs, ours, rng, count):
    history, deliveries = collections.deque(maxlen=25), 0
    for index, data in random_operations(rng, count):
        expected, got = theirs.execute(index, data), ours.execute(index, data)
        history.append(f"{index}: {data[:120]}")
        assert expected == got, "\n".join([*history, f"nats-server: {str(expected)[:2000]}", f"ringpostd: {str(got)[:2000]}"])
        deliveries += sum(map(len, got[2].values()))
    assert deliveries > count / 4


def test_traffic_differs_only_as_documented():
    for nodes in (1, 2):
        cluster = make_cluster(nodes, limits={"message_bytes": PAYLOAD_BYTES}, in_memory=nodes > 1)
        with nats_server() as theirs, cluster:
            cluster.join()
            sides = Side(theirs), Side(*(n.nats for n in cluster.nodes))
            if nodes == 1:
                compare_lines(theirs, cluster.nodes[0].nats)
            compare_operations(*sides, random.Random(SEED + nodes), RANDOM_OPERATIONS)
    assert tolerated == documented("## Core NATS")
