# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of docs/examples against a cluster whose nodes are drained and restarted in turn.

Each language is installed with the commands of its README. Each requester submits a job to the worker of each
language, and each etcd program processes messages. The SDK workers and the etcd programs that can resume must continue
through the restarts.
"""
import pytest

from clients.programs import DOWNLOADS, Program, available, c_flags, sdk_python
from harness import build, toolchains
from harness.cluster import Cluster
from harness.common import WAIT_S, need, run, wait_until
from harness.namespaces import enter_new_network
from harness.nats_wire import connect, make_cluster, with_listeners
from integration.tasks.test_nats import start_wait, status, submit
from modules.nats.job_clients import outcome

pytestmark = [*DOWNLOADS, pytest.mark.long]

EXAMPLES = build.ROOT / "docs/examples"
WITH_JOBS, WITH_SDK, ETCD_RESUMES = {"python", "go", "node"}, {"python", "go"}, {"go", "node"}


# These functions install a language. Each returns a function that maps a program's name to its command.
def python(scratch):
    interpreter = sdk_python("examples", "-r", EXAMPLES / "python/requirements.txt")
    folder = toolchains.copy_sources(EXAMPLES / "python", scratch / "python")
    run(interpreter, "-m", "grpc_tools.protoc", f"-I{build.ROOT / 'proto'}", "--python_out=.", "--grpc_python_out=.",
        "etcdserverpb/rpc.proto", "mvccpb/kv.proto", cwd=folder)
    return lambda name: [interpreter, folder / f"{name}.py"]


def go(_):
    folder = build.cache("examples-go")
    toolchains.go(EXAMPLES / "go", "build", "-o", f"{folder}/", "./...")
    return lambda name: [folder / name]


def node(_):
    folder = toolchains.npm_install(EXAMPLES / "node")
    return lambda name: ["node", folder / f"{name}.js"]


def c(scratch):
    c_flags()
    folder = toolchains.copy_sources(EXAMPLES / "c", scratch / "c")
    run("make", "--always-make", cwd=folder)
    return lambda name: [folder / name]


def test_the_node_task_worker(enter, start):
    command = node(None)("task_worker")
    server, = start(make_cluster()).nodes
    client = connect(server.nats)
    worker = enter(Program(*command, f"nats://{server.nats}", "q", "2"))
    submit(client, "bad", b"soon")
    assert outcome(client, start_wait(client, "bad")).startswith("INVALID_ARGUMENT: ")
    assert status(client, "bad")["attempt"] == 1

    submit(client, "nap", b"1")
    wait_until("the task has begun", lambda: status(client, "nap")["attempt"] == 1)
    assert worker.stop() == 0
    assert client.take(start_wait(client, "nap")).data == b"nap slept in attempt 1\n"


def test_examples_outlast_a_rolling_restart(enter, start, tmp_path):
    commands = available({"python": python, "go": go, "node": node, "c": c}, tmp_path)
    languages = set(commands)
    cluster = start(with_listeners(Cluster(nodes=3, resume_ms=None, in_memory=True)))
    sent = {language: ["two pizzas"] for language in languages}

    def start_etcd_program(language):
        endpoints = ",".join(n.client for n in (cluster.nodes if language in ETCD_RESUMES else cluster.nodes[:1]))
        return enter(Program(*commands[language]("etcd_queue"), endpoints, language, stderr=None))

    def start_worker(language):
        return enter(Program(*commands[language]("worker"), f"nats://{cluster.nodes[0].nats}"))

    def run_a_job_with_each_requester(at):
        for language in WITH_JOBS & languages:
            response = run(*commands[language]("requester"), f"nats://{at.nats}", "good morning").stdout
            assert response.split() == ["GOOD", "MORNING"], language

    def send_a_message_to_each(receivers, at):
        for language in receivers & languages:
            messages = sent[language]
            messages.append(f"message {len(messages)}")
            at.etcdctl("put", f"/q/{language}/producer/key", messages[-1])
            wait_until(f"{language} has printed {messages}", lambda: set(etcd_programs[language].lines()) == set(messages))
        wait_until("every message is acknowledged", lambda: not any(n.stat("queue_messages") for n in cluster.nodes))

    etcd_programs = {language: start_etcd_program(language) for language in languages}
    send_a_message_to_each(languages, cluster.nodes[1])
    for language in WITH_JOBS & languages:
        worker = start_worker(language)
        run_a_job_with_each_requester(cluster.nodes[1])
        assert worker.stop() == 0, language

    workers = [start_worker(language) for language in WITH_SDK & languages]
    wait_until("the workers are connected",
               lambda: sum(n.ctl("consumers", "shout").count(" ready ") for n in cluster.nodes) == len(workers))
    for n in cluster.nodes:
        n.ctl("drain")
        assert n.stop() == 0
        n.start()
        cluster.join()
        send_a_message_to_each(ETCD_RESUMES, n)
        if workers:
            run_a_job_with_each_requester(n)
    assert all(worker.poll() is None for worker in workers)


def test_etcd_programs_notice_a_vanished_host(enter, start, tmp_path):
    """The node has two addresses, which stand for two hosts. The programs begin at the first, which then falls silent."""
    def set_rules(rules):
        run("nft", "-f", "-", input=f"""flush ruleset
            table inet hosts {{ chain input {{ type filter hook input priority 0; {rules}; }}; }}""")

    need("nft")
    commands = available({"python": python, "go": go, "node": node, "c": c}, tmp_path)
    enter_new_network()
    cluster = Cluster(nodes=1)
    server, = cluster.nodes
    first, second = f"127.0.0.2:{server.port}", f"127.0.0.3:{server.port}"
    server.extra["listen_client_urls"] = ",".join(f"http://{address}" for address in (server.client, first, second))
    start(cluster)
    set_rules("ip daddr 127.0.0.3 meta l4proto tcp reject with tcp reset")
    programs = {language: enter(Program(*command("etcd_queue"), f"{first},{second}" if language in ETCD_RESUMES else first,
                                        language, stderr=None)) for language, command in commands.items()}
    wait_until("every program has a message", lambda: all(program.lines() for program in programs.values()))
    server.wait_stat("queue_messages", 0)

    set_rules("ip saddr 127.0.0.2 drop; ip daddr 127.0.0.2 drop")
    for language in programs:
        server.etcdctl("put", f"/q/{language}/producer/key", "later")
    for language, program in programs.items():
        if language in ETCD_RESUMES:
            wait_until(f"{language} has resumed", lambda: "later" in program.lines())
        else:
            wait_until(f"{language} has failed", program.poll)
    # Node's client tries the endpoints at random, and each attempt at the first address takes its whole timeout.
    wait_until("the programs that have resumed have acknowledged the message",
               lambda: server.stat("queue_messages") == len(programs.keys() - ETCD_RESUMES), 3 * WAIT_S)
