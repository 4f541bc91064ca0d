#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests a build without any optional feature: it needs none of their libraries, serves a queue and refuses their options."""
import pathlib
import subprocess
import sys
import tempfile
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, need

SOURCE = pathlib.Path(__file__).resolve().parents[3]
LIBRARIES = {"clickhouse": "libcurl", "postgres": "libpq", "rmb": "libhiredis", "raft": "libraft"}
# The flags that need a feature, by the remedy in their refusal.
REFUSED = {
    "-Dclickhouse=enabled": ["--clickhouse-url", "http://127.0.0.1:8123"],
    "-Dpostgres=enabled": ["--postgres-url", "host=/run", "--postgres-upsert", "orders=public.orders:id"],
    "-Drmb=enabled": ["--store-url", "redis://127.0.0.1", "--store-twin", "1"],
    "install libraft-dev": ["--data-dir", "data"],
}


def main():
    need("etcdctl", "meson", "ninja", "readelf")
    with tempfile.TemporaryDirectory(prefix="ringpost-minimal-") as folder:
        build = pathlib.Path(folder, "build")
        subprocess.run(["meson", "setup", build, SOURCE, "-Ddebug=false", "-Doptimization=0", "-Dwerror=true",
                        *(f"-D{feature}=disabled" for feature in LIBRARIES)], check=True)
        subprocess.run(["ninja", "-C", build, "app/ringpostd/ringpostd", "app/ringpostctl/ringpostctl"], check=True)
        ringpostd = build / "app/ringpostd/ringpostd"

        needed = subprocess.run(["readelf", "-d", ringpostd], capture_output=True, text=True, check=True).stdout
        assert not [library for library in LIBRARIES.values() if library in needed], needed

        for remedy, flags in REFUSED.items():
            for request in [], ["--check-config"]:
                r = subprocess.run([ringpostd, *flags, *request], cwd=folder, capture_output=True, text=True, timeout=60,
                                   check=False)
                assert r.returncode != 0 and remedy in r.stderr, r

        with Cluster(build / "app", nodes=1) as cluster:
            cluster.join()
            node = cluster.nodes[0]
            consumer = node.watch(f"/q/jobs/consumer/{uuid.uuid4()}")
            node.etcdctl("put", "/q/jobs/producer/job-1", "hello")
            node.etcdctl("del", consumer.wait("hello", 60))
            assert node.stats("ringpost_queue_acks")["queue_acks"] == 1


main()
