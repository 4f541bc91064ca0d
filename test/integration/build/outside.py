#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that external programs can embed a node in the ways that docs/how-to/embedding.md describes.

    outside.py installed BUILD    C and C++ programs use the installed headers, library and pkg-config file
    outside.py subproject         a meson project builds Ringpost as a subproject
"""
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request

SOURCE = pathlib.Path(__file__).resolve().parents[3]
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, free_port, need, wait_until

C_EXAMPLE = SOURCE / "app" / "embed" / "embed.c"
CPP_EXAMPLE = SOURCE / "test/integration/build/embed.cpp"
STRICT = ["-Wall", "-Wextra", "-Wpedantic", "-Wno-unused-parameter", "-Werror"]
NODE_FLAGS = [f"--listen-client-urls=http://127.0.0.1:{free_port()}", "--dpdk-hugepages=off", "--dpdk-memory-mib=128"]


def run(*argv, **options):
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)
    assert done.returncode == 0, f"{argv} exited with status {done.returncode}:\n{done.stdout[-4000:]}"
    return done.stdout


def binaries_with(program, build, folder):
    """Return a folder for Cluster in which `program` takes the place of ringpostd."""
    (folder / "ringpostd").mkdir(parents=True)
    (folder / "ringpostd" / "ringpostd").symlink_to(program)
    (folder / "ringpostctl").symlink_to(build / "app" / "ringpostctl")
    return folder


def check_example(program, build, folder):
    """The C example consumes three messages and exits."""
    with Cluster(binaries_with(program, build, folder / "bin-c"), nodes=1) as cluster:
        node = cluster.nodes[0]
        wait_until("the example is ready", 60, lambda: "ready on port" in node.log_text())
        for i in range(3):
            node.etcdctl("put", f"/q/jobs/p/job-{i}", "hello")
        assert node.process.wait(timeout=60) == 0
        assert "job job-2: hello" in node.log_text()


def check_pair(program, build, folder):
    """Two embedded nodes link over memif, and the driver's interrupt registration goes through the library."""
    cluster = Cluster(binaries_with(program, build, folder / "bin-cpp"), nodes=2, port="memif")
    first, second = cluster.nodes
    with cluster:
        cluster.join()
        with urllib.request.urlopen(f"http://{second.client}/embedded", timeout=60) as response:
            assert response.read() == b"from C++"
        first.stop()
        first.prefix = ["env", "LD_DEBUG=bindings", f"LD_DEBUG_OUTPUT={folder}/bindings"]
        first.start()
        first.prefix = []
        cluster.join()
        bindings = (folder / f"bindings.{first.process.pid}").read_text()
    targets = re.findall(r"librte_net_memif\S+ \[0\] to (\S+) .*`rte_intr_callback_register'", bindings)
    assert targets and all("libringpost-node" in t for t in targets), targets


def check_refused(argv, folder):
    """A node whose drivers would bypass the wrappers does not start, and the error gives the remedy."""
    done = subprocess.run([*argv, *NODE_FLAGS], cwd=folder, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode > 0 and "after libringpost-node" in done.stderr, (done.returncode, done.stderr)


def check_client_library(libdir, env, folder):
    """libringpost works from C and C++, exports only its header's functions, and does not load DPDK."""
    flags = run("pkg-config", "--cflags", "--libs", "ringpost", env=env).split() + [f"-Wl,-rpath,{libdir}"]
    run("cc", "-std=gnu11", *STRICT, SOURCE / "docs/examples/libringpost/worker.c", *flags, "-o", folder / "worker")
    (folder / "client.cpp").write_text("#include <ringpost/client.h>\n"
                                       "int main() { return rp_client_status_name(RP_CLIENT_FULL)[0] != 'F'; }\n")
    run("c++", "-std=c++11", *STRICT, folder / "client.cpp", *flags, "-o", folder / "client")
    run(folder / "client")
    loaded = run("ldd", folder / "worker")
    assert "libringpost.so.1 " in loaded and "librte" not in loaded, loaded
    exported = run("nm", "-D", "--defined-only", "--format=just-symbols", libdir / "libringpost.so")
    declared = re.findall(r"^(?!static)\w[^(\n]*\b(rp_client_\w+)\(", (SOURCE / "lib/client/client.h").read_text(), re.M)
    assert sorted(re.findall(r"^(\w+)@", exported, re.M)) == sorted(declared), exported


def installed(folder, build):
    build, root = pathlib.Path(build).resolve(), folder / "root"
    run("meson", "install", "-C", build, "--no-rebuild", "--tags", "devel,runtime", "--destdir", root)
    pc_file, = root.rglob("ringpost-node.pc")
    libdir = pc_file.parents[1]
    env = dict(os.environ, PKG_CONFIG_LIBDIR=str(pc_file.parent), PKG_CONFIG_SYSROOT_DIR=str(root))
    flags = run("pkg-config", "--cflags", "--libs", "ringpost-node", env=env).split() + [f"-Wl,-rpath,{libdir}"]

    check_client_library(libdir, env, folder)

    exported = run("nm", "-D", "--defined-only", "--format=just-symbols", libdir / "libringpost-node.so").split()
    headers = "".join(h.read_text() for h in root.rglob("ringpost/*.h"))
    private = [s for s in exported if f"{s}(" not in headers and not s.startswith("rte_intr_")]
    assert not private, f"the library exports symbols that no installed header declares: {private}"
    declared = set(re.findall(r"\b(rp_\w+)\(", re.sub(r"/\*.*?\*/|^#.*?$", "", headers, flags=re.S | re.M)))
    missing = declared - set(exported) - set(re.findall(r"static inline [^(]*?(rp_\w+)\(", headers))
    assert not missing, f"the library does not export these declared functions: {missing}"

    run("cc", "-std=c11", *STRICT, C_EXAMPLE, *flags, "-o", folder / "c")
    check_example(folder / "c", build, folder)
    run("c++", "-std=c++11", *STRICT, CPP_EXAMPLE, *flags, "-o", folder / "cpp")
    check_pair(folder / "cpp", build, folder)

    run("cc", C_EXAMPLE, "-Wl,--no-as-needed", "-lrte_eal", *flags, "-o", folder / "eal-first")
    check_refused([folder / "eal-first"], folder)
    run("cc", "-shared", "-fPIC", C_EXAMPLE, *flags, "-o", folder / "plugin.so")
    load = ("import ctypes, sys; argv = [a.encode() for a in sys.argv[1:]]; "
            "sys.exit(ctypes.CDLL(sys.argv[1], ctypes.RTLD_LOCAL).main(len(argv), (ctypes.c_char_p * len(argv))(*argv)))")
    check_refused([sys.executable, "-c", load, folder / "plugin.so"], folder)


def subproject(folder):
    project, build = folder / "outer", folder / "build"
    (project / "subprojects").mkdir(parents=True)
    (project / "subprojects" / "ringpost").symlink_to(SOURCE)
    shutil.copy(C_EXAMPLE, project)
    snippet = re.search(r"```meson\n(.*?)```", (SOURCE / "docs/how-to/embedding.md").read_text(), re.S)[1]
    (project / "meson.build").write_text("project('outer', 'c')\n" + snippet)
    # An unoptimized build takes a fraction of the time.
    run("meson", "setup", build, project, "-Ddebug=false", "-Doptimization=0", "--force-fallback-for=ringpost")
    assert json.loads(run("meson", "introspect", "--tests", build)) == []
    assert "cmocka" not in run("meson", "introspect", "--dependencies", build)
    run("ninja", "-C", build, "embed", "subprojects/ringpost/app/ringpostctl/ringpostctl")
    check_example(build / "embed", build / "subprojects" / "ringpost", folder)


def main():
    need("etcdctl", "meson", "cc", "c++")
    # meson sets both. The library path would hide the installed library behind the one in the build tree.
    for name in ("MALLOC_PERTURB_", "LD_LIBRARY_PATH"):
        os.environ.pop(name, None)
    with tempfile.TemporaryDirectory(prefix="ringpost-outside-") as folder:
        {"installed": installed, "subproject": subproject}[sys.argv[1]](pathlib.Path(folder), *sys.argv[2:])
    print("ok")


main()
