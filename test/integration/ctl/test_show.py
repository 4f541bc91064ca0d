# SPDX-License-Identifier: Apache-2.0
"""Tests `ringpostctl show tcp` and `show neighbours`, as tables and as JSON that follows docs/reference/schema."""
import contextlib
import os
import re
import subprocess

import pytest

from harness import schemas
from harness.cluster import Cluster, consumer_key
from harness.common import WAIT_S
from integration.ctl.terminal import open_terminal


def shown(node, what, *args):
    return schemas.validate(f"show_{what}", node.ctl_json("show", what, *args))


def on_terminal(node, columns, *args):
    """Returns the lines that ringpostctl prints on a terminal of the given width."""
    ours, its = open_terminal(24, columns)
    subprocess.run(node.ctl_command(*args), stdout=its, check=True, timeout=WAIT_S)
    os.close(its)
    text = b""
    # Reading fails at the end of the output.
    with contextlib.suppress(OSError):
        while part := os.read(ours, 65536):
            text += part
    return text.decode().splitlines()


def show_tcp(a, b):
    one, = shown(a, "tcp")["connections"]
    other, = shown(b, "tcp")["connections"]
    assert (one["local"], one["peer"]) == (other["peer"], other["local"]), (one, other)
    assert one["passive"] != other["passive"]
    assert one["state"] == other["state"] == "ESTABLISHED"
    assert one["sent_bytes"] > 3 * 4000 and other["received_bytes"] > 3 * 4000
    assert one["srtt_ns"] > 0 and one["rto_ns"] >= one["rto_floor_ns"] >= 5_000_000, one
    assert one["age_ns"] > 0 and one["cwnd_bytes"] >= one["mss_bytes"] > 0
    # The filter matches either endpoint, with or without a port.
    for text in (one["local"], one["peer"], one["peer"].rsplit(":", 1)[0]):
        assert len(shown(a, "tcp", "--conn", text)["connections"]) == 1, text
    assert shown(a, "tcp", "--conn", one["peer"].rsplit(":", 1)[0] + ":1")["connections"] == []
    assert shown(a, "tcp", "--conn", "192.0.2.7")["connections"] == []
    assert "not an endpoint" in a.run_ctl("show", "tcp", "--conn", "nobody", status=1).stderr
    details = a.ctl("show", "tcp", "-l")
    assert re.search(r"rto \S+, floor \S+", details) and "reordering window" in details, details
    heading, row = on_terminal(a, 60, "show", "tcp")
    assert heading.split()[-1] == "AGE" and one["local"] in row


def show_neighbours(a, b):
    va, vb = shown(a, "neighbours"), shown(b, "neighbours")
    mine = {x["address"].split("/")[0]: x for x in va["addresses"]}
    other = {x["address"].split("/")[0]: x for x in vb["addresses"]}
    assert mine and all(x["state"] == "valid" for x in mine.values()), va
    peers = [n for n in va["neighbours"] if n["address"] in other]
    assert peers and all(n["mac"] == other[n["address"]]["mac"] for n in peers), (va, vb)
    used = [n for n in peers if n["users"] == 1]
    assert len(used) == 1 and used[0]["confirmed_ago_ns"] is not None, va
    table = a.ctl("show", "neighbours")
    assert "local, valid" in table and used[0]["mac"] in table, table


@pytest.mark.repetition(keep=["ipv6"])
@pytest.mark.parametrize("ipv6", [False, True], ids=["ipv4", "ipv6"])
def test_show(start, ipv6):
    a, b = start(Cluster(port="memif", ipv6=ipv6, in_memory=True)).nodes
    w = b.watch(consumer_key("jobs"))
    a.wait_dispatcher("jobs")
    for digit in "1234":
        a.etcdctl("put", "/q/jobs/producer/k", digit * 4000)
    w.wait("4" * 4000)
    show_tcp(a, b)
    show_neighbours(a, b)
