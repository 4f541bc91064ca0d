# SPDX-License-Identifier: Apache-2.0
"""Tests that external programs can use the libraries in the ways that docs/how-to/embedding.md describes."""
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.request

import pytest

from harness import build
from harness.build import ROOT
from harness.cluster import Cluster
from harness.common import WAIT_S, need, run, skip, wait_until
from harness.guides import block
from harness.ports import free_port

C_EXAMPLE = ROOT / "app/embed/embed.c"
STRICT = ["-Wall", "-Wextra", "-Wpedantic", "-Wno-unused-parameter", "-Werror"]
# These programs surround the fragments of the pages.
NODE_PROGRAM = """#include <ringpost/node.h>
static struct rp_ringpost *node;
static void on_ready(void *ctx, bool alone) { rp_ringpost_stop(node); }
int main(int argc, char **argv)
{
    char error[256];
    int status;
    %s
    return status;
}
"""
CLIENT_PROGRAM = """#include <ringpost/client.h>
#include <stdio.h>
static struct rp_client_event e;
static void respond(void) { %s }
static void cook(const void *value, size_t bytes)
{
    dprintf(1, "%%.*s\\n", (int)bytes, (const char *)value);
    if (e.left_us != 0)
        respond();
}
int main(void)
{
    char error[256];
    %s
    { %s }
    %s
}
"""


class Installation:
    """The headers, the libraries and the pkg-config files, installed below a folder."""

    def __init__(self, root):
        run("meson", "install", "-C", build.folder(), "--no-rebuild", "--tags", "devel,runtime", "--destdir", root)
        pc_file, = root.rglob("ringpost-node.pc")
        self.root, self.libdir = root, pc_file.parents[1]
        self.env = dict(os.environ, PKG_CONFIG_LIBDIR=str(pc_file.parent), PKG_CONFIG_SYSROOT_DIR=str(root))

    def compile(self, package, output, *command, last=()):
        """Runs a compiler with the flags of a pkg-config package, and returns the path of the output."""
        flags = run("pkg-config", "--cflags", "--libs", package, env=self.env).stdout.split()
        run(*command, *flags, *last, f"-Wl,-rpath,{self.libdir}", "-o", self.root / output)
        return self.root / output

    def follow(self, script, folder):
        """Runs the build commands of a page."""
        run("sh", "-ec", script, cwd=folder, env=dict(self.env, LD_RUN_PATH=str(self.libdir)))

    def exports(self, library):
        return run("nm", "-D", "--defined-only", "--format=just-symbols", self.libdir / library).stdout


@pytest.fixture
def installed(tmp_path):
    need("meson", "cc", "c++")
    if build.is_sanitized():
        skip("a program without a sanitizer cannot load an instrumented library")
    # meson sets this path, which would hide the installed library behind the one in the build tree.
    os.environ.pop("LD_LIBRARY_PATH", None)
    return Installation(tmp_path / "root")


def use_as_ringpostd(program, folder):
    """Makes the clusters of this test start `program` in place of ringpostd."""
    (folder / "app/ringpostd").mkdir(parents=True)
    (folder / "app/ringpostd/ringpostd").symlink_to(program)
    (folder / "app/ringpostctl").symlink_to(build.folder() / "app/ringpostctl")
    os.environ["RP_BUILD"] = str(folder)


def check_example(program, folder):
    """The C example consumes three messages and exits."""
    use_as_ringpostd(program, folder)
    with Cluster(nodes=1) as cluster:
        node = cluster.nodes[0]
        node.wait_log("ready on port")
        for i in range(3):
            node.etcdctl("put", f"/q/jobs/p/job-{i}", "hello")
        assert node.process.wait(timeout=WAIT_S) == 0
        assert "job job-2: hello" in node.log_text()


def test_client_library_works_from_c_and_cpp_without_dpdk(installed, tmp_path):
    worker = installed.compile("ringpost", "worker", "cc", "-std=gnu11", *STRICT, ROOT / "docs/examples/libringpost/worker.c")
    loaded = run("ldd", worker).stdout
    assert "libringpost.so.1 " in loaded and "librte" not in loaded

    source = tmp_path / "client.cpp"
    source.write_text("#include <ringpost/client.h>\nint main() { return rp_client_status_name(RP_CLIENT_FULL)[0] != 'F'; }\n")
    run(installed.compile("ringpost", "client", "c++", "-std=c++11", *STRICT, source))


def test_libraries_export_exactly_the_functions_of_their_headers(installed):
    declared = re.findall(r"^(?!static)\w[^(\n]*\b(rp_client_\w+)\(", (ROOT / "lib/sdk/c/client.h").read_text(), re.M)
    assert sorted(re.findall(r"^(\w+)@", installed.exports("libringpost.so"), re.M)) == sorted(declared)

    exported = installed.exports("libringpost-node.so").split()
    headers = "".join(h.read_text() for h in installed.root.rglob("ringpost/*.h"))
    assert not [name for name in exported if f"{name}(" not in headers and not name.startswith(("rte_intr_", "malloc_conf"))]
    declared = set(re.findall(r"\b(rp_\w+)\(", re.sub(r"/\*.*?\*/|^#.*?$", "", headers, flags=re.S | re.M)))
    inline = set(re.findall(r"static inline [^(]*?(rp_\w+)\(", headers))
    assert declared - inline <= set(exported)


def test_c_example(installed, tmp_path):
    check_example(installed.compile("ringpost-node", "c", "cc", "-std=c11", *STRICT, C_EXAMPLE), tmp_path)


def test_cpp_nodes_link_and_their_driver_registers_interrupts_through_the_library(installed, tmp_path, start):
    source = ROOT / "test/integration/build/embed.cpp"
    program = installed.compile("ringpost-node", "cpp", "c++", "-std=c++11", *STRICT, source,
                                last=["-Wl,--no-as-needed,-ljemalloc"])
    use_as_ringpostd(program, tmp_path)
    cluster = start(Cluster(nodes=2, port="memif", in_memory=True))
    first, second = cluster.nodes
    assert urllib.request.urlopen(f"http://{second.client}/embedded", timeout=WAIT_S).read() == b"from C++"

    first.stop()
    first.launcher = ["env", "LD_DEBUG=bindings", f"LD_DEBUG_OUTPUT={tmp_path}/bindings"]
    first.start()
    cluster.join()
    bindings = (tmp_path / f"bindings.{first.process.pid}").read_text()
    targets = re.findall(r"librte_net_memif\S+ \[0\] to (\S+) .*`rte_intr_callback_register'", bindings)
    assert targets and all("libringpost-node" in target for target in targets)
    assert re.search(r"libringpost-node\S+ \[0\] to \S+libjemalloc.*`malloc'", bindings)
    assert re.search(r"libjemalloc\S+ \[0\] to \S+libringpost-node.*`malloc_conf'", bindings)


def test_a_node_whose_drivers_would_bypass_the_library_is_refused(installed, tmp_path):
    eal_first = installed.compile("ringpost-node", "eal-first", "cc", C_EXAMPLE, "-Wl,--no-as-needed", "-lrte_eal")
    plugin = installed.compile("ringpost-node", "plugin.so", "cc", "-shared", "-fPIC", C_EXAMPLE)
    load = ("import ctypes, sys; argv = [a.encode() for a in sys.argv[1:]]; "
            "sys.exit(ctypes.CDLL(sys.argv[1], ctypes.RTLD_LOCAL).main(len(argv), (ctypes.c_char_p * len(argv))(*argv)))")
    for command in [eal_first], [sys.executable, "-c", load, plugin]:
        refusal = run(*command, f"--listen-client-urls=http://127.0.0.1:{free_port()}", "--dpdk-hugepages=off",
                      "--dpdk-memory-mib=128", cwd=tmp_path, status=None)
        assert refusal.returncode > 0 and "after libringpost-node" in refusal.stderr


@pytest.mark.long
def test_the_fragment_of_the_guide(installed, tmp_path):
    page = "how-to/embedding.md"
    (tmp_path / "embed.c").write_text(NODE_PROGRAM % block(page, "rp_ringpost_create"))
    installed.follow(block(page, "cc embed.c"), tmp_path)
    run(tmp_path / "embed", f"--listen-client-urls=http://127.0.0.1:{free_port()}", "--dpdk-hugepages=off", cwd=tmp_path)


@pytest.mark.long
def test_the_fragments_of_libringpost(installed, tmp_path, netns):
    """One program publishes a message, submits a job, and serves both."""
    page, socket = "reference/libringpost.md", tmp_path / "ringpost.sock"
    fragments = tuple(block(page, f"rp_client_{call}(") for call in ("respond", "publish", "submit", "subscribe"))
    (tmp_path / "worker.c").write_text(CLIENT_PROGRAM % fragments)
    installed.follow(block(page, "cc worker.c"), tmp_path)

    os.environ["PATH"] = f"{os.path.dirname(build.program('ringpostd'))}:{os.environ['PATH']}"
    os.environ["RUNTIME_DIRECTORY"] = str(tmp_path)
    start = block(page, "--shm-socket").replace("/tmp/ringpost.sock", str(socket))
    subprocess.Popen(["sh", "-ec", start], cwd=tmp_path)
    wait_until("the node is ready", lambda: urllib.request.urlopen("http://127.0.0.1:2379/readyz", timeout=WAIT_S))
    worker = subprocess.Popen([tmp_path / "worker"], env={"RINGPOST_SOCKET": socket}, stdout=subprocess.PIPE, text=True)
    assert [worker.stdout.readline(), worker.stdout.readline()] == ["two pizzas\n", "soup\n"]
    assert run(build.program("ringpostctl"), "--endpoints=127.0.0.1:2379", "run", "orders", "salad").stdout.strip() == "cooked"


@pytest.mark.long
def test_the_makefile_of_the_examples(installed, tmp_path):
    need("make")
    folder = shutil.copytree(ROOT / "docs/examples/libringpost", tmp_path / "examples")
    installed.follow(block("examples/libringpost/README.md", "make"), folder)
    assert all(source.with_suffix("").exists() for source in folder.glob("*.c"))


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_subproject(tmp_path):
    need("meson", "cc")
    project, folder = tmp_path / "outer", tmp_path / "build"
    (project / "subprojects").mkdir(parents=True)
    (project / "subprojects/ringpost").symlink_to(ROOT)
    if run("pkg-config", "--exact-version=0.22.1", "raft", status=None).returncode != 0:
        run("cp", "-r", "subprojects/ringpost/tools/subprojects", ".", cwd=project)
    shutil.copy(C_EXAMPLE, project)
    snippet = re.search(r"```meson\n(.*?)```", (ROOT / "docs/how-to/embedding.md").read_text(), re.S)[1]
    (project / "meson.build").write_text("project('outer', 'c')\n" + snippet)
    # An unoptimized build takes a fraction of the time.
    run("meson", "setup", folder, project, "-Ddebug=false", "-Doptimization=0", "--force-fallback-for=ringpost", timeout=None)
    assert json.loads(run("meson", "introspect", "--tests", folder).stdout) == []
    assert "cmocka" not in run("meson", "introspect", "--dependencies", folder).stdout
    run("ninja", "-C", folder, "embed", timeout=None)
    check_example(folder / "embed", tmp_path)
