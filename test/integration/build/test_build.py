# SPDX-License-Identifier: Apache-2.0
"""Tests the hardening flags, a build without optional features, and the build function of tools/common.sh."""
import os

import pytest

from harness import build
from harness.cluster import Cluster, consumer_key
from harness.common import need, run


@pytest.mark.core
@pytest.mark.parametrize("target", ["app/ringpostd/ringpostd", "app/ringpostctl/ringpostctl", "app/ringperf/ringperf",
                                    "app/embed/libringpost-node.so", "lib/sdk/c/libringpost.so"], ids=os.path.basename)
def test_hardening(target):
    elf = run("readelf", "-W", "-h", "-l", "-d", "--dyn-syms", build.built(target), env=os.environ | {"LC_ALL": "C"}).stdout
    lines = [line.split() for line in elf.splitlines()]
    assert any(words[:2] == ["Type:", "DYN"] for words in lines), "the code is not position-independent"
    assert any("(FLAGS)" in words and "BIND_NOW" in words for words in lines), "symbols are bound lazily"
    assert any("GNU_STACK" in words and words[-2] == "RW" for words in lines), "the stack is executable"
    assert "GNU_RELRO" in elf
    assert "__stack_chk_fail" in elf
    if build.option("optimization") not in ("plain", "0") and not build.is_sanitized():
        assert "printf_chk" in elf, "_FORTIFY_SOURCE is off"


@pytest.mark.core
def test_a_reused_build_folder_sees_new_programs_and_options(tmp_path):
    """tools/check depends on this when it installs valgrind after tools/quickstart has configured the folder."""
    def build_in(*options, status=0):
        script = '. "$0"; root=$PWD; build_in build "$@"'
        return run("bash", "-euc", script, build.ROOT / "tools/common.sh", *options, cwd=tmp_path, status=status).stdout

    def add_target(name, command):
        with open(tmp_path / "meson.build", "a") as f:
            f.write(f"custom_target('{name}', output: '{name}', command: {command}, build_by_default: true)\n")

    seen = tmp_path / "build/seen.h"
    (tmp_path / "meson.build").write_text("""project('reconfigure')
        configure_file(output: 'seen.h', configuration: {
            'PROGRAM': find_program('late_program', required: false).found(), 'WERROR': get_option('werror')})\n""")
    build_in("-Dwerror=false")
    assert "undef PROGRAM" in seen.read_text()

    (tmp_path / "late_program").symlink_to("/bin/true")
    build_in("-Dwerror=false")
    assert "define PROGRAM" in seen.read_text()

    add_target("step", ["touch", "@OUTPUT@"])
    assert "1 of 1 steps" in build_in("-Dwerror=true")
    assert "define WERROR" in seen.read_text()

    add_target("bad", ["false"])
    build_in(status=1)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_build_without_features_serves_a_queue_and_refuses_their_options(tmp_path, start):
    need("meson", "ninja")
    libraries = {"clickhouse": "libcurl", "postgres": "libpq", "rmb": "libhiredis"}
    os.environ["RP_BUILD"] = str(tmp_path / "build")
    run("meson", "setup", build.folder(), build.ROOT, "-Ddebug=false", "-Doptimization=0", "-Dwerror=true",
        *(f"-D{feature}=disabled" for feature in libraries), timeout=None)
    run("ninja", "-C", build.folder(), "app/ringpostd/ringpostd", "app/ringpostctl/ringpostctl", timeout=None)
    needed = run("readelf", "-d", build.program("ringpostd")).stdout
    assert not [library for library in libraries.values() if library in needed]

    for remedy, flags in {
        "-Dclickhouse=enabled": ["--clickhouse-url", "http://127.0.0.1:8123"],
        "-Dpostgres=enabled": ["--postgres-url", "host=/run", "--postgres-upsert", "orders=public.orders:id"],
        "-Drmb=enabled": ["--store-url", "redis://127.0.0.1", "--store-twin", "1"],
    }.items():
        for request in [], ["--check-config"]:
            refusal = run(build.program("ringpostd"), *flags, *request, cwd=tmp_path, status=None)
            assert refusal.returncode != 0 and remedy in refusal.stderr

    node = start(Cluster(nodes=1)).nodes[0]
    consumer = node.watch(consumer_key("jobs"))
    node.etcdctl("put", "/q/jobs/producer/job-1", "hello")
    node.etcdctl("del", consumer.wait("hello"))
    node.wait_stat("queue_acks", 1)
