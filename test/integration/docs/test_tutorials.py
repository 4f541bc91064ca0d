# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of the README, a tutorial or a guide, and compares their output with the page.

A `python` block that begins with "# NAME.py" is saved under that name, and runs with the Python SDK. The test starts at
the heading "## 1.", or else at the first `console` block, and runs everything in one bash shell. harness/guides.py has the rules.
"""
import os
import re
import subprocess

import pytest

from clients.programs import DOWNLOADS, sdk_python
from harness import build, http_proxy
from harness.common import need, skip
from harness.guides import follow
from harness.namespaces import enter_new_network


@pytest.mark.parametrize("path", [
    *(pytest.param(f"docs/tutorial/{name}.md", marks=pytest.mark.core) for name in ("first-queue", "cluster", "etcd-job")),
    "docs/how-to/worker-pool.md",
    *(pytest.param(path, marks=DOWNLOADS)
      for path in ("docs/tutorial/first-job.md", "docs/how-to/http-servers.md", "README.md"))], ids=os.path.basename)
def test_page(tmp_path, path):
    need("etcdctl")
    if os.path.exists("/run/ringpost/admin.sock"):
        skip("ringpostctl would talk to this host's ringpost service")
    page = (build.ROOT / path).read_text()
    scripts = re.findall(r"^```python\n# (\w+\.py)\n(.*?)^```", page, re.M | re.S)
    for name, text in scripts:
        (tmp_path / name).write_text(text)
    programs = [build.program(name) for name in ("ringpostd", "ringpostctl", "ringperf")] + ([sdk_python()] if scripts else [])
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
