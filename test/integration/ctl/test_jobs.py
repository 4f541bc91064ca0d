# SPDX-License-Identifier: Apache-2.0
"""Tests `ringpostctl run` and `work`, and the commands and options for scheduling, against real nodes."""
import base64
import json
import os
import random
import signal
import subprocess
import time

import pytest

from harness import build
from harness.cluster import Cluster, consumer_key
from harness.common import WAIT_S, run, wait_until
from harness.faults import suspend
from harness.queue_client import Client
from harness.shell import Shell, wait_for_exit


@pytest.fixture
def sh(request, start):
    """A shell at one node, or at as many as the test's parameter says."""
    nodes = getattr(request, "param", 1)
    return Shell(start(Cluster(nodes, resume_ms=30000, config={"auth": {"bcrypt_cost": 4}}, in_memory=nodes > 1)))


@pytest.mark.core
def test_data(sh):
    """Any bytes travel in both directions, and the options reach the node and the command."""
    sh.work("cat", "--", "cat")
    for value in (b"", b"two pizzas\n", b'{"v":1,"final":true}', os.urandom(1 << 20), bytes(1 << 20), "é\n".encode() * 350000):
        assert sh.run("cat", data=value) == value
    assert sh.run("cat", "argument", data=b"ignored") == b"argument"
    assert "too large" in sh.run("cat", data=bytes(5 << 18), status=1)

    sh.work("sh", "--capabilities", "gpu,big", "--", "sh")
    assert sh.run("sh", "head -c 20000000 /dev/zero") == bytes(20000000)
    script = 'echo $RINGPOST_QUEUE $RINGPOST_ATTEMPT $RINGPOST_TIMEOUT_MS "$RINGPOST_HEADERS"'
    queue, attempt, left_ms, headers = sh.run("sh", script, "-t", "1h", "--need", "gpu", "-H", "a: 1", "-H", "b:2",
                                              "-H", "b:x y").split(maxsplit=3)
    assert (queue, attempt, json.loads(headers)) == (b"sh", b"1", {"a": "1", "b": ["2", "x y"]})
    assert 3000000 < int(left_ms) <= 3600000
    assert "capabilities" in sh.run("sh", "true", "--need", "tpu", status=1)
    assert "DEADLINE_EXCEEDED" in sh.run("sh", "true", "--need", "tpu", "--wait", "-t", "100ms", status=1)
    assert "no consumer" in sh.run("nobody", "x", "--fail-fast", status=1)

    first = sh.hold("sh", "go")
    waiting = [sh.start("run", "sh", "--priority", level, f"echo {level} >>order") for level in "29"]
    wait_until("both jobs wait", lambda: len(sh.cluster.nodes[0].ctl_json("job", "list", "sh")["jobs"]) == 3)
    sh.release("go", first)
    assert [p.wait(WAIT_S) for p in waiting] == [0, 0] and (sh.folder / "order").read_text() == "9\n2\n"

    # An etcd requester can send any JSON value, and can limit the size of a chunk.
    node = sh.cluster.nodes[0]
    replies = node.watch(consumer_key("replies"))
    node.etcdctl("put", "/q/cat/p/k", '{"v":1,"ttl_ms":600000,"reply_to":"replies","max_bytes":3,"data":[1, 2]}')
    for value in ('{"v":1,"data":"[1,"}', '{"v":1,"data":"2]"}', '{"v":1,"final":true}'):
        replies.wait(value)

    for words, text in ((["run", "a/b", "x"], "no slash"), (["run", "q", "x", "-H", "x"], "NAME:VALUE"),
                        (["run", "q", "x", "--priority", "10"], "from 0 to 9"), (["work", "q"], "COMMAND is missing"),
                        (["work", "q", "--", "no-such-program"], "not a program"),
                        (["work", "q", "--name", "a;b", "--", "cat"], "--name")):
        assert text in sh.ctl(*words, status=2)


def test_failures(sh):
    """A failed command fails its job or retries its message, and an ended job stops its command."""
    worker = sh.work("sh", "--slots", "2", "--", "sh")
    errors = sh.run("sh", "seq 1000 >&2; echo out of pizza >&2; exit 3", status=1)
    assert "COMMAND_FAILED: the command exited with status 3" in errors and errors.endswith("1000\nout of pizza\n"), errors
    assert "WORKER_ERROR: the command was killed by signal 9" in sh.run("sh", "kill -9 $$", status=1)
    for script, code in (("exit 69", "WORKER_ERROR"), ("no-such-program", "WORKER_ERROR"), ("exit 75", "REJECTED"),
                         ("echo begun; exit 75", "WORKER_ERROR")):
        assert code in sh.run("sh", script, status=1)

    stubborn = "trap '' TERM; sleep 600 & echo $!; wait"
    p = sh.start("run", "sh", "-t", "10m", stubborn)
    pid = p.stdout.readline()
    p.send_signal(signal.SIGINT)
    assert p.wait(WAIT_S) == -signal.SIGINT
    wait_for_exit(pid)

    assert "DEADLINE_EXCEEDED" in sh.run("sh", "-t", "1s", "sleep 600 & echo $! >pid; wait", status=1)
    if (sh.folder / "pid").exists():  # on a busy machine, the deadline can pass before the command starts
        wait_for_exit((sh.folder / "pid").read_text() or pid)

    # A requester that does not read holds up only its own job, and closing its output cancels the job.
    p = sh.start("run", "sh", "-t", "10m", "echo $$; exec yes")
    pid = p.stdout.readline()
    assert sh.run("sh", "echo other") == b"other\n"
    p.stdout.close()
    assert p.wait(WAIT_S) == -signal.SIGPIPE
    wait_for_exit(pid)

    node = sh.cluster.nodes[0]
    node.ctl("publish", "sh", "echo attempt $RINGPOST_ATTEMPT; [ $RINGPOST_ATTEMPT = 2 ]")
    assert [worker.stdout.readline() for _ in range(2)] == [b"attempt 1\n", b"attempt 2\n"]
    wait_until("the message is acked", lambda: node.stat("queue_messages") == 0)

    # After SIGTERM, the worker finishes its job and takes no other.
    held = sh.hold("sh", "go")
    worker.terminate()
    wait_until("the worker has stopped taking jobs", lambda: not any(x["prefetch"] == 2 for x in sh.consumers("sh")))
    assert "DEADLINE_EXCEEDED" in sh.run("sh", "true", "-t", "300ms", status=1)
    sh.release("go", held)
    assert worker.wait(WAIT_S) == 0

    worker = sh.work("sh", "--", "sh", stderr=subprocess.PIPE)
    held = sh.hold("sh", "never")
    worker.send_signal(signal.SIGINT)
    assert b"a second signal kills them" in worker.stderr.readline()
    worker.terminate()
    assert (worker.wait(WAIT_S), held.wait(WAIT_S)) == (1, 1)


def record_of(sh, queue):
    """Returns the record of a queue's only consumer."""
    [record] = json.loads(sh.cluster.nodes[0].etcdctl("get", "--prefix", f"/q/{queue}/c/", "-w", "json").stdout)["kvs"]
    return record


def test_a_slot_is_free_when_its_command_has_exited(sh):
    """A healthy job writes no record, and the job after a cancellation waits in the queue for the old command."""
    sh.work("sh", "--name", "only", "--", "sh")
    before = record_of(sh, "sh")
    assert b";name=only" in base64.b64decode(before["value"])
    sh.run("sh", "true")
    assert record_of(sh, "sh") == before

    first = sh.start("run", "sh", "-t", "10m", "trap '' TERM; echo $$; sleep 600")
    pid = int(first.stdout.readline())
    second = sh.start("run", "sh", "-t", "10m",
                      f"[ ! -e /proc/{pid} ] && echo $RINGPOST_ATTEMPT $RINGPOST_JOB_ID $RINGPOST_WAITED_MS")
    jobs = wait_until("the second job waits", lambda: [job for job in sh.cluster.nodes[0].ctl_json("job", "list", "sh")["jobs"]
                                                       if job["state"] == "ready"])
    first.send_signal(signal.SIGINT)
    attempt, job_id, waited_ms = map(int, second.stdout.readline().split())
    # The old command gets SIGKILL after 2 s.
    assert (attempt, job_id) == (1, int(jobs[0]["job"])) and waited_ms >= 2000


def test_a_frozen_worker_gets_no_more_jobs_than_it_has_slots(sh):
    frozen = sh.work("q", "--", "echo", "frozen")
    suspend(frozen)
    lost = sh.start("run", "q", "x", "-t", "10m")
    node = sh.cluster.nodes[0]
    wait_until("the worker has the job", lambda: node.ctl_json("job", "list", "q")["jobs"][0]["state"] != "ready")
    lost.send_signal(signal.SIGINT)
    lost.wait(WAIT_S)
    waiting = sh.start("run", "q", "x", "-t", "10m")
    healthy = sh.start("work", "q", "--", "echo", "healthy")
    assert waiting.stdout.read() == b"healthy\n"
    healthy.terminate()
    assert healthy.wait(WAIT_S) == 0
    frozen.send_signal(signal.SIGCONT)
    assert sh.run("q", "x") == b"frozen\n"


@pytest.mark.repetition
def test_a_frozen_worker_is_silent_until_it_wakes_up(sh):
    node = sh.cluster.nodes[0]
    sh.work("idle", "--name", "idle", "--", "true")
    frozen = sh.work("q", "--name", "frozen", "--slots", "4", "--", "echo", "awake")
    suspend(frozen)

    def silent():
        return [x for x in node.ctl_json("consumers")["consumers"] if x["state"] == "silent"]
    wait_until("a worker is silent", silent)
    node.etcdctl("put", f"/q/q/c/{silent()[0]['uuid']}", ";prefetch=3")
    wait_until("the worker has its new settings, and stays silent", lambda: [x for x in silent() if x["prefetch"] == 3])
    job = sh.start("run", "q", "x", "-t", "10m")
    waiting, = wait_until("the queue has the job", lambda: node.ctl_json("job", "list", "q")["jobs"])
    assert waiting["state"] == "ready"
    assert [x["name"] for x in silent()] == ["frozen"]
    assert "worker frozen" in node.run_ctl("doctor", endpoints=node.client, status=None).stdout

    frozen.send_signal(signal.SIGCONT)
    assert job.stdout.read() == b"awake\n"


def test_a_rejected_job_goes_to_another_worker(sh):
    sh.work("q", "--", "sh", "-c", "touch rejected; exit 75")
    sh.start("work", "q", "--", "echo", "taken")
    wait_until("both workers are ready", lambda: len(sh.consumers("q")) == 2)
    wait_until("a job has met both workers",
               lambda: sh.run("q", "x") == b"taken\n" and (sh.folder / "rejected").exists())


def test_only_faults_count_against_a_worker(sh):
    def failures():
        return int(sh.cluster.nodes[0].ctl_json("consumers", "sh", "-x")["consumers"][0]["failures"])

    sh.work("sh", "--", "sh")
    for script in ("exit 1", "exit 69", "exit 2"):
        sh.run("sh", script, status=1)
    sh.run("sh", "true")
    assert failures() == 1
    sh.ctl("publish", "sh", "[ $RINGPOST_ATTEMPT = 2 ] || kill -9 $$")
    wait_until("the plain message counts too", lambda: failures() == 2)


def test_the_readiness_check_decides_the_slots(sh):
    worker = sh.start("work", "sh", "--ready", "cat ready 2>/dev/null", "--", "sh", stderr=subprocess.PIPE)
    assert b"not ready" in worker.stderr.readline()
    assert "DEADLINE_EXCEEDED" in sh.run("sh", "true", "-t", "300ms", status=1)
    (sh.folder / "next").write_text("slots=2\n")
    (sh.folder / "next").rename(sh.folder / "ready")
    held = [sh.hold("sh", "go") for _ in range(2)]
    assert b"slots: 2" in worker.stderr.readline()
    (sh.folder / "ready").unlink()
    assert b"not ready" in worker.stderr.readline()
    sh.release("go", *held)
    waiting = sh.start("run", "sh", "-t", "10m", "[ -e ready ] && echo $RINGPOST_ATTEMPT")
    assert "DEADLINE_EXCEEDED" in sh.run("sh", "true", "-t", "300ms", status=1)
    (sh.folder / "ready").touch()
    assert waiting.stdout.read() == b"1\n"


@pytest.mark.parametrize("sh", [2], indirect=True)
def test_restarts(sh):
    """Jobs keep streaming while each node is drained or stopped, and restarted."""
    worker = sh.work("sh", "--slots", "2", "--", "sh")
    held = sh.hold("sh", "go")
    counting = sh.start("run", "sh", "-t", "5m", "i=0; until [ -e go ]; do echo $((i += 1)); sleep 0.01; done; echo $i")
    lines = [counting.stdout.readline()]
    for node in sh.cluster.nodes:
        if node.index == 0:
            node.ctl("drain")
        assert node.stop() == 0
        node.start()
        sh.cluster.join()
    sh.release("go", held)
    numbers = [int(line) for line in lines + counting.stdout.readlines()]
    assert counting.wait(WAIT_S) == 0 and numbers == [*range(1, len(numbers)), len(numbers) - 1], numbers

    # A crash of all nodes fails the job and stops its command. The worker then serves the new cluster.
    p = sh.start("run", "sh", "-t", "10m", "echo $$; exec sleep 600", stderr=subprocess.PIPE)
    pid = p.stdout.readline()
    suspend(*(node.process for node in sh.cluster.nodes))
    for node in sh.cluster.nodes:
        node.kill()
    for node in sh.cluster.nodes:
        node.start()
    sh.cluster.join()
    assert p.wait(WAIT_S) == 1 and b"OUTCOME_UNKNOWN" in p.stderr.read()
    wait_for_exit(pid)
    assert sh.run("sh", "echo again") == b"again\n" and worker.poll() is None


def test_scheduling(sh):
    """The attributes reach the queue, and a pause holds until the same name is resumed. The guide to pools has more."""
    assert sh.ctl("queue", "pause", "a-1") == b"paused a-1\n"
    sh.ctl("queue", "set", "a-1", "deliveries_max=7")
    longest = ("-k", "k" * 255, "--group", "g" * 255, "--affinity", "a" * 255)
    for words in (("late", "--priority", "9", "--delay", "1193h", *longest), ("a1", "--group", "a"), ("a2", "--group", "a"),
                  ("b1", "--group", "b", "--delay", "0s"), ("high", "--priority", "1")):
        sh.ctl("publish", "a-1", *words)
    assert "only 0 of 1" in sh.ctl("consume", "a-1", "-n", "1", "--seconds", "0.3", status=1)
    sh.ctl("queue", "pause", "a-*")
    for queue, settings, advice in (("a-2", "priority=1", "is paused"), ("b", "delay_ms=60000", "end of the delay"),
                                    ("c", "rate_limit=1", "rate_limit"), ("d", "group_limit=1", "group_limit")):
        sh.ctl("queue", "set", queue, settings)
        assert advice in sh.run(queue, "x", "-t", "100ms", "--group", "g", status=1)
    assert "a-*" in sh.ctl("queue", "resume", "a-1", status=1)
    assert sh.ctl("queue", "resume", "a-*") == b"resumed a-*\n"
    assert sh.ctl("queue", "resume", "a-1") == b"a-1 is not paused\n"
    assert sh.ctl("queue", "unset", "a-1", "ttl_ms") == b'{"deliveries_max":7}\n'
    assert sh.ctl("consume", "a-1", "-n", "4").split() == [b"high", b"a1", b"b1", b"a2"]

    sh.work("cat", "--", "cat")
    sh.ctl("publish", "cat", "x", "--affinity", "k")
    start = time.monotonic()
    assert sh.run("cat", "x", "--delay", "200ms", "-t", "1m", "--group", "a/b;c", "--affinity", "k") == b"x"
    assert time.monotonic() - start > 0.19
    wait_until("the key has had a hit", lambda: sh.cluster.nodes[0].stat("queue_affinity_hits") == 1)
    for words, text in ((["run", "--delay", "30s"], "--timeout"), (["run", "--delay", "5"], "duration"),
                        (["run", "--group", ""], "1 to 255"), (["run", "--affinity", b"\xff"], "UTF-8"),
                        (["publish", "--delay", "1194h"], "49 days"), (["publish", "--affinity", "a" * 256], "1 to 255"),
                        (["publish", "--group", "a;priority=9"], "cannot contain"),
                        (["publish", "-k", "k/;priority=9"], "no slash")):
        assert text in sh.ctl(*words, "cat", "x", status=2)


def test_login(sh):
    """The documented permissions suffice, and the worker logs in again when its token becomes invalid."""
    node = sh.cluster.nodes[0]
    grants = {"root": [], "alice": [("write", "/q/sh/p/"), ("readwrite", "/q/reply.alice.")], "bob": [("readwrite", "/q/sh/c/")],
              "team": [("readwrite", "/q/sh")]}
    for user, permissions in grants.items():
        node.etcdctl("user", "add", f"{user}:secret")
        node.etcdctl("role", "add", user)
        node.etcdctl("user", "grant-role", user, user)
        for kind, prefix in permissions:
            node.etcdctl("role", "grant-permission", user, "--prefix", kind, prefix)
    node.etcdctl("auth", "enable")
    sh.work("sh", "--user", "bob:secret", "--", "sh")
    assert "give --user" in sh.run("sh", "true", status=1)
    assert "denied" in sh.run("sh", "true", "--user", "bob:secret", status=1)
    assert sh.start("work", "sh", "--user", "alice:secret", "--", "sh").wait(WAIT_S) == 1
    # A team that has only the prefix of its queues gets a reply queue under that prefix.
    assert sh.run("sh", "echo team", "--user", "team:secret") == b"team\n"
    sh.options += ["--user", "alice:secret"]
    assert sh.run("sh", "echo hello") == b"hello\n"
    node.etcdctl("--user", "root:secret", "user", "passwd", "bob", "--interactive=false", data=b"secret\n")
    assert sh.run("sh", "echo again") == b"again\n"


def test_commands_inherit_no_login(sh):
    """The worker starts in a shell that has loaded the file of `init`, and has further logins."""
    run(build.program("ringpostctl"), "init", "--dir", sh.folder / "files", "n1=127.0.0.1")
    password = (sh.folder / "files/root-password").read_text().strip()
    others = dict.fromkeys(["RINGPOSTCTL_PASSWORD", "ETCDCTL_PASSWORD", "RINGPOST_TOKEN", "NATS_TOKEN"], password)
    script = '. files/env; NATS_URL=nats://root:$NATS_PASSWORD@n1; RINGPOST_SERVERS=$NATS_URL; exec "$@"'
    subprocess.Popen(["sh", "-c", script, "sh", build.program("ringpostctl"), "--user=eve:own-secret",
                      f"--endpoints=http://{sh.cluster.nodes[0].client}", "work", "sh",
                      "--ready", "env >>of-check", "--", "sh"], cwd=sh.folder, env={**os.environ, **others, "OTHER": "kept"})
    wait_until("the queue has a worker", lambda: sh.consumers("sh"))

    # Only root can read the environment of the worker.
    seen = sh.run("sh", "env; cat of-check /proc/$PPID/cmdline /proc/$PPID/environ || true").decode()
    assert password not in seen and "own-secret" not in seen
    assert sh.run("sh", "echo $OTHER $ETCDCTL_USER $NATS_USER $RINGPOST_USER $ETCDCTL_ENDPOINTS") == b"kept https://127.0.0.1:2379\n"


def test_a_killed_worker_ends_the_processes_of_its_running_commands(sh):
    worker = sh.work("sh", "--slots", "2", "--", "sh")
    sh.run("sh", "(for i in $(seq 6000); do [ -e asked ] && break; sleep 0.1; done; touch alive) >/dev/null 2>&1 &")
    jobs = [sh.start("run", "sh", "-t", "5m", "trap '' TERM HUP IO; sleep 600 & echo $!; wait") for _ in range(2)]
    grandchildren = [job.stdout.readline() for job in jobs]
    worker.kill()
    for pid in grandchildren:
        wait_for_exit(pid)
    (sh.folder / "asked").touch()
    wait_until("the process that a finished command has left answers", (sh.folder / "alive").exists)


@pytest.mark.parametrize("job_options, worker_options, runs", [
    ([], [], [""]), (["--idempotent"], [], ["true", "true"]), ([], ["--no-at-most-once"], ["", ""])])
def test_a_job_runs_at_most_once_by_default(start, job_options, worker_options, runs):
    sh = Shell(start(Cluster(1)))
    first, log = sh.work("sh", *worker_options, "--", "sh"), sh.folder / "runs"
    job = sh.start("run", "sh", "-t", "5m", *job_options, "echo $RINGPOST_IDEMPOTENT >>runs; [ $RINGPOST_ATTEMPT = 2 ] || sleep 600")
    wait_until("the job runs", lambda: log.exists() and log.read_text())
    sh.work("sh", "--", "sh")
    first.kill()
    assert job.wait(WAIT_S) == (0 if len(runs) == 2 else 1)
    assert log.read_text().splitlines() == runs


@pytest.mark.parametrize("sh", [2], indirect=True)
def test_workers_that_stop_under_load_fail_no_job(sh):
    """The jobs that are on their way to a worker that leaves go to the next one, although they are not idempotent."""
    node = sh.cluster.nodes[0]
    replies = node.watch(consumer_key("replies"))
    node.wait_dispatcher("replies")
    sh.work("q", "--", "true").terminate()
    count = 200
    client = Client(node)
    for number in range(count):
        client.put(f"/q/q/p/{number}", '{"v":1,"ttl_ms":600000,"reply_to":"replies"}')
    for _ in range(20):
        worker = sh.start("work", "q", "--", "true")
        time.sleep(random.uniform(0.05, 0.1))
        worker.terminate()
        worker.wait(WAIT_S)
    sh.start("work", "q", "--", "true")
    wait_until("all jobs have ended", lambda: sum('"final":true' in line for line in replies.lines()) == count)
    assert not [line for line in replies.lines() if "error" in line]
