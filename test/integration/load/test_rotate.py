# SPDX-License-Identifier: Apache-2.0
"""The rotation of the cluster secret on running nodes."""
import os
import signal
import time

import pytest

from harness.cluster import Cluster
from harness.common import wait_until, write_private

pytestmark = pytest.mark.long

LINKS = {"per_peer": 2, "dead_after_ms": 2000}
MESSAGES = 5000


@pytest.fixture(params=[None, "vhost"], ids=["kernel", "vhost"])
def c(request, start):
    """Three nodes with kernel sockets, or two nodes with a DPDK port."""
    config = {"shards": '{idle: adaptive, cpus: "0,1"}', "dpdk": "{hugepages: off, memory_mib: 320}", "links": LINKS}
    return start(Cluster(nodes=2 if request.param else 3, port=request.param, config=config, in_memory=True))


def new_secret(path):
    return write_private(path, os.urandom(48).hex())


def configure(node, secret, previous=None):
    node.extra["links"] = {**LINKS, "secret_file": secret, **({"previous_secret_file": previous} if previous else {})}
    node.write_config()


def reload_by_command(node):
    reload = node.ctl_json("reload")
    assert reload["done"]
    assert not reload["kept"]
    assert reload["changed"]
    assert all(change["option"].startswith("links.") for change in reload["changed"])


def reload_by_signal(node):
    before = node.log_text().count("configuration reload")
    node.process.send_signal(signal.SIGHUP)
    wait_until("the reload is logged", lambda: node.log_text().count("configuration reload") > before)


def total(c, name):
    return sum(n.stat(name) for n in c.nodes)


def force_handshakes(c):
    """Forces new bundles, which authenticate with each node's current secrets."""
    if c.port:
        ups = c.nodes[0].stat("link_ups")
        for n in c.nodes:
            n.ctl("impair", "0", "cut=1")
        wait_until("the bundle is down", lambda: total(c, "link_bundles_up") == 0)
        for n in c.nodes:
            n.ctl("impair", "0")
        wait_until("a new bundle is up", lambda: c.nodes[0].stat("link_ups") > ups)
    else:
        assert c.nodes[2].stop() == 0
        c.nodes[2].start()
    c.join()


def test_a_rotation_closes_no_bundle_and_loses_no_message(c, start_load, tmp_path):
    def new_load():
        load = start_load(c.nodes[:2], messages=MESSAGES, rate=200, queues=20, in_flight=100)
        load.wait("the load has begun", lambda p: p["put0"] > 20)
        return load

    def check(load):
        result = load.end(200)
        assert result["put"] == MESSAGES
        assert result["faults"] == result["missing"] == result["again"] == 0

    old, new = c.secret, new_secret(tmp_path / "new")
    load = new_load()
    # The nodes first accept the new secret, then send it, and finally drop the old one.
    for secret, previous in ((old, new), (new, old), (new, None)):
        for n, reload in zip(c.nodes, (reload_by_command, reload_by_signal, reload_by_command)):
            # A slow machine needs more than one load to cover the rotation.
            if load.ended:
                check(load)
                load = new_load()
            downs = total(c, "link_downs")
            configure(n, secret, previous)
            reload(n)
            time.sleep(0.3)
            assert total(c, "link_downs") == downs
            if n is c.nodes[0] or previous == old:
                force_handshakes(c)
    assert total(c, "link_secret_previous") > 0
    check(load)

    # A node with only the old secret is refused, until it is given the new secret.
    last = c.nodes[-1]
    assert last.stop() == 0
    configure(last, old)
    last.start()
    wait_until("the node is ready", last.ready)
    # The gRPC handshake fails first, so the node learns no link addresses and is never dialed.
    wait_until("the node is refused", lambda: "the secret is wrong" in last.log_text().split("ready:")[-1]
               or any("did not prove" in n.log_text() for n in c.nodes))
    assert last.stat("link_bundles_up") == last.stat("repl_peers_online") == 0
    for n in c.nodes:
        refusals = n.ctl("stats", "ringpost_link_handshakes_refused").splitlines()
        assert all(line.endswith(" 0") for line in refusals if 'reason="none"' in line)
    configure(last, new)
    assert last.ctl_json("reload")["done"]
    c.join()


def test_a_reload_checks_the_permissions_and_contents_of_the_secret_file(c):
    os.chmod(c.secret, 0o644)
    error = c.nodes[0].run_ctl("reload", status=1).stderr
    assert "links.secret_file" in error
    assert "mode 644" in error
    os.chmod(c.secret, 0o600)
    assert c.nodes[0].ctl("reload").startswith("0 changed")

    new_secret(c.secret)
    for n in c.nodes:
        change, = n.ctl_json("reload")["changed"]
        assert change["option"] == "links.secret_file"
        assert change["is"].endswith("(new contents)")
    force_handshakes(c)
