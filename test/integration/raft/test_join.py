# SPDX-License-Identifier: Apache-2.0
"""Tests how a node with an empty data_dir founds a cluster, joins a cluster or waits."""
import os
import pathlib
import shutil
import urllib.error
import urllib.request

from harness import build
from harness.common import WAIT_S, run, wait_until
from harness.members import SmallCluster
from harness.ports import free_port


def probe(address, path):
    """Returns the status and the body of an HTTP request."""
    try:
        with urllib.request.urlopen(f"http://{address}{path}", timeout=WAIT_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()


def report(node, *command):
    """Returns all output of a command of ringpostctl that may fail."""
    r = node.run_ctl(*command, status=None)
    return r.stdout + r.stderr


def wait_reason(node, text):
    """Waits until a new node gives `text` as the reason for its wait."""
    wait_until(f"{node.name} waits because of {text!r}", lambda: text in probe(node.client, "/readyz")[1])
    assert not os.path.exists(os.path.join(node.data, "identity"))


def start_empty(node):
    node.kill()
    shutil.rmtree(node.data, ignore_errors=True)
    node.start()


def members(node):
    return node.post("cluster/member/list", {})["members"]


def wait_one_cluster(c, voters):
    c.wait_ready()
    for n in c.running():
        n.wait_stat("raft_voters", voters)
    assert len({n.status()["header"]["cluster_id"] for n in c.running()}) == 1


def test_founding(enter):
    """Founders wait for every listed peer, and say why. A founder may stop and start while it waits."""
    c = SmallCluster()
    a, b, late = c.nodes
    metrics = f"127.0.0.1:{free_port()}"
    a.extra["metrics"] = {"listen": metrics}
    late.extra["initial_cluster_token"] = "other"
    enter(c)
    wait_reason(a, "peer n2 would found a different cluster")
    wait_reason(late, "initial_cluster_token")
    assert late.stop() == 0

    wait_reason(a, "peer n2 is silent")
    assert probe(a.client, "/livez") == probe(metrics, "/livez") == (200, "ok\n")
    assert probe(metrics, "/readyz")[0] == probe(a.client, "/health")[0] == 503
    assert "peer n2 is silent" in a.refusal("k")
    assert "peer n2 is silent" in report(a, "status")
    doctor = report(a, "doctor")
    assert "error: waiting_to_join on node n0" in doctor and "peer n2 is silent" in doctor
    wait_until("the log names the silent peer", lambda: "peer n2 is silent" in a.log_text())

    b.kill()
    del late.extra["initial_cluster_token"]
    c.start()
    wait_one_cluster(c, 3)


def test_strangers(enter, tmp_path):
    """With auth.required, a waiting node describes itself and its peers only at admin_socket."""
    password = tmp_path / "password"
    password.touch(0o600)
    password.write_text("a long password")
    c = SmallCluster(2)
    node, peer = c.nodes
    node.extra["auth"] = {"required": True, "root_password_file": str(password)}
    peer.start = lambda: None
    enter(c)
    wait_until("the operator gets the reason", lambda: "peer n1 is silent" in report(node, "doctor"))
    answers = [probe(node.client, "/readyz")[1], probe(node.client, "/health")[1], node.refusal("k")]
    for command in ("status", "nodes", "doctor"):
        r = run(build.program("ringpostctl"), "--endpoints", node.client, command, status=None)
        answers.append(r.stdout + r.stderr)
    for answer in answers:
        assert "waits for its peers" in answer and "n0" not in answer and "n1" not in answer


def test_late_founder(enter):
    """A founder that answers but does not found gets its place later, and needs no secret for that."""
    c = SmallCluster()
    late = c.nodes[2]
    for n in c.nodes:
        n.extra["links"] = {"listen": n.link_port}
    late.extra["initial_cluster_state"] = "existing"
    enter(c)
    wait_one_cluster(c, 3)
    assert "founding a cluster" in late.log_text()


def test_growth(start):
    """Several nodes join at once with nothing but the list and the secret, and become voters."""
    c = start(SmallCluster(1))
    first = c.nodes[0]
    first.put("k", "v")
    for size in (3, 5):
        new = [c.create(), c.create()]
        c.start(*new)
        wait_one_cluster(c, size)
        assert [n.get("k") for n in new] == ["v", "v"]
    assert sorted(m["name"] for m in members(first) if not m.get("isLearner")) == [n.name for n in c.nodes]
    logs = "".join(n.log_text() for n in c.nodes)
    for n in c.nodes[1:]:
        assert f'asked to add itself as the member "{n.name}" with the peer URL {n.peer_url}' in logs


def test_refusals(start, tmp_path):
    """A node joins only with the cluster's secret and token, and never drops a restored snapshot."""
    c = start(SmallCluster(1))
    first, new = c.nodes[0], c.create()
    wrong = pathlib.Path(new.dir, "wrong")
    wrong.touch(0o600)
    wrong.write_text("w" * 48)
    usual = dict(new.extra)
    for options, reason in [({"initial_cluster_token": "other"}, "differ in initial_cluster_token"),
                            ({"links": {"listen": new.link_port}}, "the new node has no secret"),
                            # A stranger cannot test guesses of the token.
                            ({"links": {"listen": new.link_port}, "initial_cluster_token": "other"}, "has no secret"),
                            ({"links": {"listen": new.link_port, "secret_file": str(wrong)}}, "has another secret")]:
        new.extra = {**usual, **options}
        start_empty(new)
        wait_reason(new, reason)
    new.kill()
    new.extra = usual
    first.etcdctl("snapshot", "save", tmp_path / "backup.db")
    new.restore(tmp_path / "backup.db")
    new.start()
    wait_reason(new, "was not restored from the snapshot")
    assert len(members(first)) == 1


def test_cluster_without_secret(start):
    """Without a secret, a new node waits for `etcdctl member add`. An added learner stays a learner."""
    c = SmallCluster(1)
    first = c.nodes[0]
    first.extra["links"] = {"listen": first.link_port}
    start(c)
    new = c.create()
    new.extra["links"] = {"listen": new.link_port}
    new.start()
    wait_reason(new, "the cluster has no secret")
    first.etcdctl("member", "add", new.name, "--peer-urls", new.peer_url, "--learner")
    c.wait_ready()
    new.put("k", "v")
    assert new.status()["isLearner"]

    start_empty(new)
    wait_reason(new, "member replace n1")
    first.run_ctl("member", "replace", "n1")
    c.wait_ready()
    assert new.get("k") == "v" and new.status()["isLearner"]


def test_emptied_members(start):
    """Emptied members neither found a cluster nor evict their old selves, until one command replaces them."""
    c = start(SmallCluster())
    a, b, unmounted = c.nodes
    a.put("k", "v")
    old_id = b.id()
    assert "is running" in report(a, "member", "replace", "n1")
    c.kill()
    os.rename(unmounted.data, unmounted.data + ".volume")
    start_empty(b)
    unmounted.start()
    wait_reason(b, "peer n0 is silent")
    a.start()
    for n in (b, unmounted):
        wait_reason(n, f"ringpostctl member replace {n.name}")

    unmounted.kill()
    shutil.rmtree(unmounted.data)
    os.rename(unmounted.data + ".volume", unmounted.data)
    unmounted.start()
    wait_until("the cluster works again", lambda: a.get("k") == unmounted.get("k") == "v")
    a.wait_condition("peer_unreachable")
    wait_until("doctor reports the absent member", lambda: "member replace" in report(a, "doctor"))
    a.wait_stat("link_bundles_up", 1)
    a.run_ctl("member", "replace", "n1")
    wait_one_cluster(c, 3)
    assert b.get("k") == "v" and b.id() != old_id and len(members(a)) == 3


def test_replacement_at_another_address(start):
    """The name alone makes a node wait, and the replacement leaves no member at the old address."""
    c = start(SmallCluster())
    a, _, moved = c.nodes
    moved.kill()
    moved.peer_url = f"http://127.0.0.1:{free_port()}"
    start_empty(moved)
    wait_reason(moved, "member replace n2")
    a.run_ctl("member", "replace", "n2")
    wait_one_cluster(c, 3)
    assert [m["peerURLs"] for m in members(a) if m.get("name") == "n2"] == [[moved.peer_url]]

    # A removed member stays out with its old directory, and is a new node with an empty one.
    a.run_ctl("member", "remove", "n2")
    assert moved.exit_status() == 0
    moved.start()
    assert moved.exit_status() == 0 and "n2" not in [m.get("name") for m in members(a)]
    start_empty(moved)
    wait_one_cluster(c, 3)
