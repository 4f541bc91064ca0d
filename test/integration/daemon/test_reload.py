# SPDX-License-Identifier: Apache-2.0
"""Tests configuration reloads on running nodes.

Each kind of change must take effect without disturbing an open watch or consumer. An invalid file must change
nothing. The test then changes every option of options.def in turn: the option must either take effect or be reported
as requiring a restart.
"""
import json
import os
import pathlib
import re
import signal

import pytest

from harness import build
from harness.certificates import Authority
from harness.cluster import Cluster, consumer_key
from harness.common import wait_until
from harness.queue_client import Client, refusal_of

pytestmark = pytest.mark.core


def refusal(node):
    return node.run_ctl("reload", status=1).stderr


def simple_values(a, b):
    """The name, the term and the log options apply at once."""
    report = a.reload(name="renamed", term=7, log_level="debug", log_levels="[grpc=error]")
    assert "name: n0 -> renamed" in report and "term: 1 -> 7" in report
    assert "log_level: info -> debug" in report
    members = json.loads(a.etcdctl("member", "list", "-w", "json").stdout)
    assert "renamed" in [m["name"] for m in members["members"]]
    wait_until("the peer shows the new name", lambda: "renamed" in b.etcdctl("member", "list").stdout)
    status = json.loads(a.etcdctl("endpoint", "status", "-w", "json").stdout)[0]["Status"]
    assert status["header"]["raft_term"] == 7
    assert "] debug: " not in a.log_text()
    assert "name: renamed # config.yml:" in a.ctl("config")
    # Reloading the same file changes nothing, and a removed option returns to its default.
    assert a.ctl("reload").startswith("0 changed, 0 require a restart")
    report = a.reload(term=None, log_level=None, log_levels=None, log_format="json")
    assert "term: 7 -> 1" in report and "log_format: text -> json" in report
    # Another component may log a line at any time.
    last = [line for line in a.log_text().splitlines() if "configuration reload" in line][-1]
    assert json.loads(last)["component"] == "conf"
    a.reload(log_format=None)


def limits(a, kv):
    """The limits on requests, transactions, the store and queues apply at once."""
    big, three = "x" * 5000, [(f"t{i}", "v") for i in range(3)]
    a.reload(max_request_bytes=4096, max_txn_ops=2)
    assert "too large" in refusal_of(kv.put, "big", big)
    assert "too many operations" in refusal_of(kv.put_batch, three)
    a.reload(max_request_bytes=None, max_txn_ops=None)
    kv.put("big", big)
    kv.put_batch(three)
    for i in range(3):
        kv.put(f"/q/deep/producer/{i}", "v")
    a.reload(quota_backend_bytes="1 KiB")
    assert "space exceeded" in refusal_of(kv.put, "big", big)
    a.reload(quota_backend_bytes=None)
    a.etcdctl("alarm", "disarm")
    kv.put("big", big)
    a.reload(limits="{queue_depth: 3}")
    assert "deep" in refusal_of(kv.put, "/q/deep/producer/more", "v")
    a.reload(limits=None)
    kv.put("/q/deep/producer/more", "v")


def broken(a):
    """An invalid file changes nothing."""
    before = a.ctl("config")
    path = pathlib.Path(a.dir, "config.yml")
    lines = len(path.read_text().splitlines())
    path.write_text(path.read_text() + "term: 9\nnonsense: 1\nmax_txn_ops: none\n")
    report = refusal(a)
    assert f"config.yml:{lines + 2}:" in report and "nonsense" in report
    assert f"config.yml:{lines + 3}:" in report and "max_txn_ops" in report
    assert "nothing has changed" in report
    assert f"config.yml:{lines + 2}:" in a.log_text()
    assert a.ctl("config") == before
    path.unlink()
    assert "no such file" in refusal(a)


def fixed(a):
    """An option that requires a restart is reported and the others are applied, also on SIGHUP."""
    a.extra["links"] = {"heartbeat_ms": 600}
    report = a.reload(term=11)
    assert "links.heartbeat_ms: keeping 500; 600 requires a restart" in report
    assert "term: 1 -> 11" in report and "1 changed, 1 require a restart" in report
    assert "heartbeat_ms: 500" in a.ctl("config")
    del a.extra["links"]
    a.extra["term"] = 12
    a.write_config()
    a.process.send_signal(signal.SIGHUP)
    wait_until("SIGHUP has applied the new term", lambda: "term: 12 #" in a.ctl("config"))
    assert "term: 11 -> 12" in a.log_text()


# A valid non-default value for each option type for which another() cannot compute one.
SAMPLES = {"STR": "other", "UUID": "00000000-0000-0000-0000-0000000000aa", "CPUS": '"0,1"', "LIST": "[/zz/]",
           "ZONES": "[h=z]", "LEVELS": "[tcp=error]", "LOGLEVEL": "warning", "ARGS": "[--single-file-segments]",
           "URLS": '["127.0.0.1:1"]', "ENDPOINT": '"127.0.0.1:1"',
           "ENDPOINTS": '["127.0.0.1:1", "127.0.0.1:2"]', "SECRET": '"http://h:1"', "E_TRI": "auto",
           "E_IDLE": "poll", "E_CONGESTION": "reno", "E_COOKIES": "always", "E_LOG_FORMAT": "json",
           "ORIGINS": '["https://app.example"]', "HOSTS": "[api.example]", "DURATION": "5s"}
# Options that need files or a second node, with the place where they are tested instead.
ELSEWHERE = {
    "initial_advertise_peer_urls": "peers()", "links.transport": "unit/node/conf/reload: this node has no port",
    "links.secret_file": "the test of rotating secrets", "links.previous_secret_file": "the test of rotating secrets",
    **{f"tls.{n}": "test_certificates(), and a file is read at once" for n in (
        "cert_file", "key_file", "ca_file", "crl_file", "cipher_suites", "client_cert_auth", "peer_cert_file",
        "peer_key_file", "peer_ca_file")},
    **{n: "integration/raft, and unit/node/conf/reload" for n in (
        "data_dir", "listen_peer_urls", "initial_cluster", "initial_cluster_state", "initial_cluster_token",
        "edge", "force_new_cluster", "restore_accept_loss", "heartbeat_interval", "snapshot_count")},
    "links.tls": "unit/node/conf/reload: it wants certificates", "auth.token": "unit/node/conf/reload: it wants keys",
    "auth.allow_unauthenticated": "integration/package: this node has no authentication",
    "auth.required": "unit/node/conf/reload", "auth.root_password_file": "integration/security",
    "metrics.password_file": "modules/metrics",
    "nats.tls": "modules/nats", "nats.advertise": "it needs nats.listen", "nats.port_advertise": "it needs a DPDK port",
    **{n: "unit/node/conf/reload: each needs the other" for n in ("store.url", "store.twin")},
    **{n: "integration/security, and unit/node/conf/reload" for n in (
        "clickhouse_url_file", "postgres.url_file", "store.url_file")},
}


def options():
    """Returns (path, type, default, minimum, maximum, reload behaviour) for each option of options.def."""
    number = r"(?:\d+(?:ull)?(?: << \d+)?|UINT32_MAX)"
    line = re.compile(rf'^RP_(?:TOP\(|CONF_OPTION\((\w+), +)(\w+), +(\w+), +"[^"]*", +"([^"]*)", +'
                      rf'({number}), +({number}), +(\w+),')
    found = []
    for text in (build.ROOT / "lib/node/conf/options.def").read_text().splitlines():
        if re.match(r"RP_(TOP|CONF_OPTION)\((?!name, TYPE|section, name)", text):
            section, name, kind, default, least, most, change = line.match(text).groups()
            least, most = (eval(x.replace("ull", "").replace("UINT32_MAX", "0xffffffff")) for x in (least, most))
            found.append((f"{section}.{name}" if section else name, kind, default, least, most, change))
    return found


def another(kind, default, least, most):
    if kind in SAMPLES:
        return SAMPLES[kind]
    if kind == "BOOL":
        return "false" if default in ("true", "on") else "true"
    if not default.isdigit():
        # A smaller budget would also change the default of limits.message_bytes.
        size = "128 MiB" if default == "512 MiB" else "64 MiB"
        return size if kind == "BYTES" else str(least + 1)
    return str(int(default) + 1 if int(default) < most else int(default) - 1)


def reload_with(node, extra):
    """Reloads a file with these options, and returns the changed and the kept options by their names."""
    node.extra = extra
    node.write_config()
    report = node.ctl_json("reload")
    assert report["done"], report
    return ({entry["option"]: entry for entry in report[kind]} for kind in ("changed", "kept"))


def every_option(a):
    """Every option takes effect or is reported as requiring a restart, and the node keeps serving."""
    sections = {"shards": {"idle": "adaptive"}, "dpdk": {"hugepages": "off"}}
    before, counts = a.extra, {"LIVE": 0, "FIXED": 0}
    for path, kind, default, least, most, change in options():
        if path in ELSEWHERE:
            continue
        section, _, name = path.rpartition(".")
        option = {name: another(kind, default, least, most)}
        if section == "links":
            option = {section: option}
        elif section:
            option = {section: "{%s}" % ", ".join(f"{k}: {v}" for k, v in (sections.get(section, {}) | option).items())}
        changed, kept = reload_with(a, before | option)
        if change == "LIVE":
            assert path in changed and path not in kept
        else:
            assert path in kept and path not in changed
            assert kept[path]["was"] != kept[path]["is"]
        counts[change] += 1
        changed, _ = reload_with(a, before)
        assert list(changed) == ([path] if change == "LIVE" else [])
        new_client = Client(a)
        new_client.put("still", path)
        assert new_client.get("still") == path.encode()
        new_client.channel.close()
    assert counts["LIVE"] >= 30 and counts["FIXED"] >= 25


def peers(a, b):
    """A peer is removed on both nodes and added again."""
    for n in (a, b):
        assert "initial_advertise_peer_urls: " in n.reload(initial_advertise_peer_urls=f"http://{n.client}")
    for n in (a, b):
        n.wait_stat("repl_peers_online", 0)
        n.wait_stat("link_bundles_up", 0)
        assert len(n.etcdctl("member", "list").stdout.splitlines()) == 1
    Client(a).put("apart", "1")
    at_b = Client(b)
    assert at_b.get("apart") is None
    for n in (a, b):
        n.reload(initial_advertise_peer_urls=f"http://{a.client},http://{b.client}")
    a.cluster.join()
    wait_until("the key written during the separation has replicated", lambda: at_b.get("apart") == b"1")


@pytest.mark.cluster(resume_ms=None, in_memory=True)
def test_options(cluster):
    a, b = cluster.nodes
    kv = Client(a)
    watch, consumer = a.watch("--prefix", "seen/"), a.watch(consumer_key("jobs"))
    a.wait_stat("etcd_watch_streams", 2)
    kv.put("/q/jobs/producer/one", "held")
    key = consumer.wait("held")
    simple_values(a, b)
    limits(a, kv)
    broken(a)
    fixed(a)
    every_option(a)
    peers(a, b)
    # The initial watch and consumer are still open, and nothing was redelivered.
    Client(b).put("seen/last", "at-b")
    watch.wait("at-b")
    kv.put("/q/jobs/producer/two", "next")
    consumer.wait("next")
    assert consumer.lines().count("held") == 1
    kv.delete(key)
    for w in (watch, consumer):
        assert w.process.poll() is None
        assert "canceled" not in "\n".join(w.lines())
    assert a.stats().get("queue_redeliveries", 0) == 0


def test_certificates(start, ca, tmp_path):
    """New connections use the new files, invalid files are refused, and an open watch continues."""
    second = Authority(tmp_path / "second")
    c = Cluster(nodes=1, config={"tls": ca.server_options()})
    n, = c.nodes
    n.client = n.extra["listen_client_urls"] = f"https://{n.client}"
    os.environ["ETCDCTL_CACERT"] = ca.cert
    start(c)
    watch = n.watch("k", f"--rev={n.revision() + 1}")
    n.wait_stat("etcd_watch_streams", 1)
    n.extra |= {"tls": second.server_options(key_file=second.path("gone.key")), "term": 5}
    n.write_config()
    report = refusal(n)
    assert "error: tls: " in report and "gone.key" in report
    assert "term: 1 #" in n.ctl("config")
    n.etcdctl("put", "k", "by-first")
    watch.wait("by-first")
    assert "second/node.pem" in n.reload(tls=second.server_options())
    os.environ["ETCDCTL_CACERT"] = second.cert
    n.etcdctl("put", "k", "by-second")
    watch.wait("by-second")
