# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of the README, a path, a tutorial or a guide, and compares their output with the page.

A `python` block that begins with "# NAME.py" is saved under that name, and runs with the Python SDK. The test starts at
the heading "## 1.", or else at the first `console` block, and runs everything in one bash shell. harness/guides.py has the rules.
"""
import os
import re
import subprocess

import psutil
import pytest

from clients.programs import DOWNLOADS, sdk_python
from harness import build, faults, http_proxy
from harness.common import need, need_library, run, skip, wait_until
from harness.guides import follow
from harness.namespaces import enter_new_network


@pytest.mark.parametrize("path", [
    *(pytest.param(f"docs/tutorial/{name}.md", marks=pytest.mark.core) for name in ("first-queue", "etcd-job")),
    "docs/how-to/worker-pool.md",
    *(pytest.param(path, marks=DOWNLOADS) for path in ("docs/how-to/http-servers.md", "README.md"))],
    ids=os.path.basename)
def test_page(tmp_path, path):
    follow_page(tmp_path, (build.ROOT / path).read_text())


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_programmer_path(tmp_path):
    follow_page(tmp_path, (build.ROOT / "docs/paths/programmer.md").read_text())
    # The nodes have closed the worker's TLS connections, which must cause no warning of asyncio.
    assert "eof_received" not in (tmp_path / "kitchen.log").read_text()


@pytest.mark.parametrize("preload", [pytest.param(flag, marks=DOWNLOADS) for flag in (" --preload", "")],
                         ids=["preload", "plain"])
def test_background_tasks(tmp_path, preload):
    """After the page's commands, each forked worker of gunicorn must serve a task while the others are stopped."""
    def request(method, name):
        return run("curl", "-s", "--noproxy", "*", "-X", method, f"localhost:8000/reports/{name}", "-d", name).stdout

    def status(name, *options):
        return run("curl", "-s", "--noproxy", "*", "-o", os.devnull, "-w", "%{http_code}", *options,
                   f"localhost:8000/reports/{name}").stdout

    need("curl")
    need_library("raft")
    pytest.importorskip("django")
    pytest.importorskip("gunicorn")
    page = (build.ROOT / "docs/how-to/background-tasks.md").read_text()
    follow_page(tmp_path, page.replace(" --preload 2>", f"{preload} 2>"), "sdk-django", system_packages=True)

    def forked_workers():
        pids = re.findall(r"Booting worker with pid: (\d+)", (tmp_path / "web.log").read_text())
        return [psutil.Process(int(pid)) for pid in pids] if len(pids) == 3 else None

    workers = wait_until("gunicorn has its workers", forked_workers)
    for worker in workers:
        name = f"by-{worker.pid}"
        with faults.frozen(*(other for other in workers if other is not worker)):
            assert name in request("PUT", name)
            wait_until(f"task {name} has its result", lambda: request("GET", name) == name.upper() + "\n")

    (tmp_path / "large").write_bytes(bytes(9 << 20))
    assert status("large", "-T", tmp_path / "large") == "413"
    assert status("x" * 256) == "400"
    if preload:  # The outage takes the view's whole timeout, so one variant is enough.
        shell = workers[0].parent().parent()
        node, = (child for child in shell.children() if child.name() == "ringpostd")
        node.kill()
        assert status("lunch") == "503"
    assert "Traceback" not in (tmp_path / "web.log").read_text()


def follow_page(tmp_path, page, *environment, **options):
    """Leaves the page's programs running. The further arguments are those of sdk_python()."""
    need("etcdctl")
    if os.path.exists("/run/ringpost/admin.sock"):
        skip("ringpostctl would talk to this host's ringpost service")
    scripts = re.findall(r"^```python\n# (\w+\.py)\n(.*?)^```", page, re.M | re.S)
    for name, text in scripts:
        (tmp_path / name).write_text(text)
    programs = [build.program(name) for name in ("ringpostd", "ringpostctl", "ringperf")]
    if scripts:
        programs.append(sdk_python(*environment, **options))
    if "$ ringpost-http " in page:
        need("curl", "openssl")
        programs.append(http_proxy.program())
    env = {name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")}
    env["PATH"] = ":".join([*map(os.path.dirname, programs), env["PATH"]])
    env["no_proxy"] = "*"
    # The tutorial's node ids are the same in every run, so parallel runs need separate DPDK runtime directories.
    env["RUNTIME_DIRECTORY"] = str(tmp_path)
    enter_new_network()
    shell = subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path, env=env, start_new_session=True)
    follow(shell, tmp_path, page[page.index("\n## 1." if "\n## 1." in page else "\n```console"):])
