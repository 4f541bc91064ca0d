# SPDX-License-Identifier: Apache-2.0
"""Runs ordinary JetStream programs, with unmodified client libraries, and the `nats` CLI against ringpostd.

The programs in the folders nats-* take the arguments MODE URL STREAM. `basics` tries the library's features and
exits. `produce` publishes numbered messages, repeats a publish that fails, and prints each confirmed message.
`consume` prints and acks each message of the consumer "w". Those two modes run until their input ends.
The programs in BASICS_ONLY lack those two modes.
"""
import collections
import itertools
import json
import signal

import pytest

from clients import programs
from clients.programs import DOWNLOADS, Program, available, nats_tool
from harness.common import WAIT_S, run, wait_until
from harness.nats_wire import API, connect, make_cluster

pytestmark = DOWNLOADS

BASICS_ONLY = {"python-core": programs.nats_python_core, "rust": programs.nats_rust}
LIBRARIES = {"go": programs.nats_go, "python": programs.nats_python, "node": programs.nats_node, **BASICS_ONLY}


def use_cli(program, name, admin, producer, consumer):
    """Runs the CLI's commands for work queues, each kind of command at its own node."""
    def nats(at, line):
        result = run(program, "--no-context", "--timeout", "60s", "-s", at.nats, *line.split())
        return result.stdout + result.stderr

    def depth():
        return json.loads(nats(admin, f"stream info {name} --json"))["state"]["messages"]

    nats(admin, f"stream add {name} --subjects {name}.> --retention work --storage memory --defaults")
    nats(admin, f"consumer add {name} workers --pull --defaults")
    for at in (producer, consumer):
        client = connect(at.nats)
        wait_until("the consumer has replicated", lambda: client.must(f"{API}CONSUMER.INFO.{name}.workers"))
        client.close()
    nats(producer, f"publish --jetstream {name}.eu pizza")
    assert "pizza" in nats(consumer, f"consumer next {name} workers")
    for line in ("stream ls", f"consumer info {name} workers", f"stream edit {name} -f --description x"):
        assert name in nats(admin, line), line
    assert "workers" in nats(admin, f"consumer ls {name}")
    nats(consumer, f"consumer rm {name} workers -f")
    for publish, receive in (("async", "consume"), ("sync", "fetch")):
        options = f"--stream {name} --msgs 3000 --clients 2 --no-progress"
        nats(producer, f"bench js pub {publish} {name}.bench {options}")
        assert depth() == 3000
        nats(consumer, f"bench js {receive} {options}")
        wait_until("the benchmark has acked its messages", lambda: depth() == 0)
    sequence = nats(producer, f"publish --jetstream {name}.eu salad").split("Sequence:")[1].split()[0].replace(",", "")
    assert "salad" in nats(admin, f"stream get {name} {sequence}")
    nats(admin, f"stream rmm {name} {sequence} -f")
    assert depth() == 0
    for line in ("account info", "server check jetstream", f"stream purge {name} -f", f"stream rm {name} -f"):
        nats(admin, line)


def through_failures(cluster, commands, enter):
    """Each library has its own stream. All programs start at the first node, and learn of the other nodes from it."""
    first = cluster.nodes[0]
    admin = connect(first.nats)
    for name in commands:
        admin.add_queue(name)
    wait_until("the node knows its peers' addresses", lambda: admin.flush() or len(admin.infos[-1]["connect_urls"]) == 3)
    admin.close()
    pairs = {name: [enter(Program(*command, mode, f"nats://{first.nats}", name, stderr=None)) for mode in ("produce", "consume")]
             for name, command in commands.items()}

    def progress(when):
        """Waits until messages that were published from now on have arrived."""
        for name, mark in [(name, len(producer.lines())) for name, (producer, _) in pairs.items()]:
            later = {f"{name}-{mark + 50}", f"{name}-{mark + 100}"}
            wait_until(f"{name} delivers {when}", lambda: later & set(pairs[name][1].lines()), 2 * WAIT_S)

    def check_exactly_once():
        for name, (producer, consumer) in pairs.items():
            confirmed = set(producer.lines())
            wait_until(f"{name} has all messages", lambda: confirmed <= set(consumer.lines()))
            assert [line for line, count in collections.Counter(consumer.lines()).items() if count > 1] == []

    progress("at first")
    first.ctl("drain")
    progress("after the drain")
    assert first.stat("nats_connections") == 0
    check_exactly_once()
    for leave in (signal.SIGTERM, signal.SIGKILL):
        first.stop()
        first.start()
        cluster.join()
        first = max(cluster.nodes, key=lambda n: n.stat("nats_connections"))
        first.stop(leave)
        progress(f"after {leave.name}")
        if leave == signal.SIGTERM:
            check_exactly_once()
    for program in itertools.chain(*pairs.values()):
        assert program.poll() is None
        program.kill()


@pytest.mark.repetition(keep=["go", "python"])
@pytest.mark.parametrize("library", ["go", "python", "node",
                                     *(pytest.param(name, marks=pytest.mark.long) for name in ("python-core", "rust"))])
def test_library(start, library):
    command = LIBRARIES[library]()
    node, = start(make_cluster()).nodes
    run(*command, "basics", f"nats://{node.nats}", "basics")
    assert node.stat("nats_protocol_errors") == 0


@pytest.mark.long
def test_cli(start):
    cli = nats_tool("nats")
    node, = start(make_cluster()).nodes
    use_cli(cli, "orders", node, node, node)
    assert node.stat("nats_protocol_errors") == 0


@pytest.mark.long
def test_all_clients_through_a_drain_and_a_crash(enter, start):
    commands = available({**LIBRARIES, "cli": lambda: nats_tool("nats")})
    cli = commands.pop("cli", None)
    cluster = start(make_cluster(3, in_memory=True))
    for (name, command), node in zip(commands.items(), itertools.cycle(cluster.nodes)):
        run(*command, "basics", f"nats://{node.nats}", f"basics-{name}")
    if cli:
        use_cli(cli, "before", *cluster.nodes)
    through_failures(cluster, {name: command for name, command in commands.items() if name not in BASICS_ONLY}, enter)
    survivors = cluster.running()
    if cli:
        use_cli(cli, "after", *survivors, survivors[0])
    assert [n.stat("nats_protocol_errors") for n in survivors] == [0, 0]
