# SPDX-License-Identifier: Apache-2.0
"""The clusters for the tests of durable queues. The name of a queue selects its policy."""
import json
import urllib.request

from harness.common import WAIT_S
from harness.members import SmallCluster

LARGE = {"depth_max": 1000000, "bytes_max": "1 GiB"}
# A restart of all nodes forgets a consumer's own prefetch, and larger redeliveries would pile up in the slow client.
POLICIES = [{"match": "disk*", "durability": "disk", **LARGE},
            {"match": "once", "durability": "disk", "dedup_s": 3600, "prefetch": 16, **LARGE},
            {"match": "behind", "durability": "disk", "dedup_s": 3600, "prefetch": 16, **LARGE},
            {"match": "automatic", "dedup_s": 3600, "prefetch": 16, **LARGE},
            {"match": "single", "durability": "disk", "copies": 1},
            {"match": "jobs", "durability": "disk", "envelope": "always"},
            {"match": "replicated", "durability": "replicated", **LARGE}]


def make_cluster(nodes, reserve="4 MiB", **config):
    """Returns a cluster whose files have an eighth of the size `reserve`."""
    return SmallCluster(nodes, queues={"policies": POLICIES, "disk_reserve_bytes": reserve}, **config)


def page_rows(node):
    """Returns a node's durable queues as the status page gets them, which does not start a program."""
    request = urllib.request.Request(f"http://{node.client}/ui/api/Copies", b"{}", {"content-type": "application/json"})
    return json.load(urllib.request.urlopen(request, timeout=WAIT_S)).get("queues", [])
