# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of the README, a path, a tutorial or a guide, and compares their output with the page.

A `python` block that begins with "# NAME.py" is saved under that name, and runs with the Python SDK. The test starts at
the heading "## 1.", or else at the first `console` block, and runs everything in one bash shell. harness/guides.py has the rules.
"""
import json
import os
import re
import shutil
import signal
import subprocess

import psutil
import pytest

from clients.programs import DOWNLOADS, functions_python, sdk_python
from harness import build, faults, http_proxy, toolchains
from harness.common import need, run, skip, wait_until
from harness.guides import follow, section
from harness.namespaces import enter_new_network


@pytest.mark.parametrize("path", [
    pytest.param("docs/tutorial/etcd-job.md", marks=pytest.mark.core),
    "docs/how-to/worker-pool.md",
    "docs/how-to/dead-letters.md"],
    ids=os.path.basename)
def test_page(tmp_path, path):
    follow_page(tmp_path, (build.ROOT / path).read_text())


@pytest.mark.parametrize("name", ["jobs", pytest.param("keys", marks=pytest.mark.core)])
def test_etcd_protocol_reference(tmp_path, name):
    follow_page(tmp_path, (build.ROOT / f"docs/reference/{name}.md").read_text())


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_readme(tmp_path):
    follow_page(tmp_path, (build.ROOT / "README.md").read_text(), functions_python())


# The README's application gets a function for tasks, because a generator serves only jobs.
ADD_FUNCTION = """
@app.function
def total(a: int, b: int) -> int:
    return a + b
"""
CRASH = """
```console
$ python -c 'from worker import total; print(total.options(id="sum-1").submit(40, 2).id)'
sum-1
$ etcdctl put /q/orders/producer/order-2 'two pizzas'
OK
$ etcdctl put colour blue
OK
$ kill -9 $node; wait $node    # exits with status 137
$ {start}
$ ringpostctl nodes
NODE ... online, this node ...
$ ringpostctl backup saved >/dev/null
```
"""
RESTORE = """
```console
$ kill -9 $(jobs -p); wait; rm -r ringpost-2379.data
$ {start}
$ ringpostctl nodes
NODE ... online, this node ...
$ ringpostctl restore saved >/dev/null
```
"""
NOTHING_IS_LOST = """
```console
$ etcdctl get colour --print-value-only
blue
$ ringpostctl consume orders -n 1
two pizzas
$ ringpost worker worker:app 2>worker.log &
$ ringpostctl task result gpu total:sum-1
42
```
"""


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_the_readmes_node_keeps_what_it_has_confirmed(tmp_path):
    """A task, a message and a key are there after kill -9, and again after the restore of a backup."""
    readme = (build.ROOT / "README.md").read_text()
    start = re.search(r"^\$ (ringpostd .*)", readme, re.M)[1] + " node=$!"
    worker = re.search(r"```python\n# worker.py\n.*?```\n", readme, re.S)[0].removesuffix("```\n") + ADD_FUNCTION + "```\n"
    first_start = f"\n```console\n$ {start}\n$ ringpostctl nodes\nNODE ... online, this node ...\n```\n"
    steps = (CRASH + NOTHING_IS_LOST + RESTORE + NOTHING_IS_LOST).format(start=start)
    follow_page(tmp_path, worker + first_start + steps, functions_python())


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_programmer_path(tmp_path):
    follow_page(tmp_path, (build.ROOT / "docs/paths/programmer.md").read_text())
    # The nodes have closed the worker's TLS connections, which must cause no warning of asyncio.
    assert "eof_received" not in (tmp_path / "kitchen.log").read_text()


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_python_functions(tmp_path):
    follow_page(tmp_path, (build.ROOT / "docs/how-to/python-functions.md").read_text(), functions_python())


def test_tasks(tmp_path):
    follow_page(tmp_path, (build.ROOT / "docs/reference/tasks.md").read_text())


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_http_servers(tmp_path):
    """integration/package/test_pool.py follows the parts for Kubernetes and Debian."""
    part = section("how-to/http-servers.md", "\n## On one machine", "\n## In a container")
    follow_page(tmp_path, part.replace("### 1.", "## 1."))


def curl(path, *options):
    return run("curl", "-s", "--noproxy", "*", *options, f"localhost:8000{path}").stdout


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_mixed_example(tmp_path):
    """The example is built outside the checkout, with the commands of its page."""
    need("curl")
    folder = toolchains.copy_sources("docs/examples/mixed", tmp_path / "shop")
    run(toolchains.GO, "mod", "edit", "-replace", f"ringpost={build.ROOT}/lib/sdk/go", cwd=folder)
    toolchains.go(folder, "build", "-o", "bin/", "./...")
    follow_page(folder, (folder / "README.md").read_text(), functions_python())


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_fastapi_example(tmp_path):
    """A stand-in replaces the model, which test/clients/sdk/test_functions.py runs in the long tier."""
    def span_names():
        """Returns the names of the worker's spans in the trace of the last request."""
        text = (tmp_path / "worker-spans.log").read_text()
        spans = json.loads("[" + text.replace("}\n{", "},{") + "]")
        return sorted(span["name"] for span in spans if span["context"]["trace_id"] == f"0x{trace}")

    need("curl")
    example = build.ROOT / "docs/examples/fastapi"
    assert len(re.findall(r"^ *[^#\s]", (example / "app.py").read_text(), re.M)) <= 45
    shutil.copy(example / "app.py", tmp_path)
    (tmp_path / "model.py").write_text("def load():\n    global bias\n    bias = 0.5\n"
                                       "def embed(texts):\n    return [[len(text), bias] for text in texts]\n")
    follow_page(tmp_path, (example / "README.md").read_text(), functions_python())

    trace = "17" * 16
    curl("/documents", "--json", '{"pages": [["a", "b"], ["c"]]}', "-H", f"traceparent: 00-{trace}-{'1' * 16}-01")
    wait_until("the trace has the task and its jobs", lambda: span_names() == ["embed", "embed", "embed", "ingest"])


@pytest.fixture
def django_page(tmp_path, postgres, monkeypatch):
    """The page of the Django example, with its files and the database that it expects."""
    need("curl")
    monkeypatch.setenv("PGHOST", postgres.dir)
    monkeypatch.setenv("PGUSER", "postgres")
    shutil.copytree(build.ROOT / "docs/examples/django", tmp_path, dirs_exist_ok=True)
    return (tmp_path / "README.md").read_text()


def order(dish):
    """Posts an order to the Django example, and waits for its report."""
    url = json.loads(curl("/orders", "-d", dish))["url"]
    wait_until(f"{url} has its report", lambda: json.loads(curl(url)) == {"report": [dish.upper()]})


@pytest.mark.repetition(keep=["preload"])
@pytest.mark.parametrize("preload", [pytest.param(flag, marks=DOWNLOADS) for flag in (" --preload", "")],
                         ids=["preload", "plain"])
def test_background_tasks(tmp_path, django_page, preload):
    """After the page's commands, each forked worker of gunicorn must serve a task while the others are stopped."""
    def forked_workers():
        pids = re.findall(r"Booting worker with pid: (\d+)", (tmp_path / "web.log").read_text())
        return [psutil.Process(int(pid)) for pid in pids] if len(pids) == 3 else None

    follow_page(tmp_path, django_page.replace(" --preload 2>", f"{preload} 2>"), functions_python())
    workers = wait_until("gunicorn has its workers", forked_workers)
    for worker in workers:
        with faults.frozen(*(other for other in workers if other is not worker)):
            order(f"dish-{worker.pid}")

    if preload:  # The outage takes the view's whole timeout, so one variant is enough.
        # The page's shell has ended, so only the working directory tells its node from the host's other nodes.
        node, = (p for p in psutil.process_iter(["name", "cwd"]) if p.info == {"name": "ringpostd", "cwd": str(tmp_path)})
        node.kill()
        assert curl("/reports/1", "-o", os.devnull, "-w", "%{http_code}") == "503"
        run(functions_python(), "-c", "import web", cwd=tmp_path, env=dict(os.environ, DJANGO_SETTINGS_MODULE="settings"))
    assert "Traceback" not in (tmp_path / "web.log").read_text()


@pytest.mark.repetition(keep=["blocking"])
@pytest.mark.downloads
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "async"])
def test_the_django_worker_outlasts_a_restart_of_its_database(tmp_path, django_page, postgres, is_async):
    if is_async:
        tasks = tmp_path / "shop/tasks.py"
        text = tasks.read_text().replace("def make_report", "async def make_report")
        tasks.write_text(text.replace("Order.objects.get(id=order_id)", "(await Order.objects.aget(id=order_id))"))
    # With one slot, every run meets the connection of the previous run.
    follow_page(tmp_path, django_page.replace("--slots 4", "--slots 1").partition("$ curl -s localhost:8000/orders -d ''")[0]
                + "```\n", functions_python())
    postgres.kill(signal.SIGINT)
    postgres.start()
    order("soup")
    assert "ERROR" not in (tmp_path / "shop.log").read_text()


def follow_page(tmp_path, page, python=None):
    """Leaves the page's programs running. `python` replaces the interpreter that has only the SDK."""
    need("etcdctl")
    if os.path.exists("/run/ringpost/admin.sock"):
        skip("ringpostctl would talk to this host's ringpost service")
    scripts = re.findall(r"^```python\n# ([\w/]+\.py)\n(.*?)^```", page, re.M | re.S)
    for name, text in scripts:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    programs = [build.program(name) for name in ("ringpostd", "ringpostctl", "ringperf")]
    if python or scripts:
        programs.append(python or sdk_python())
    if "$ ringpost-http " in page:
        need("curl", "openssl")
        programs.append(http_proxy.program())
    env = {name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")}
    env["PATH"] = ":".join([*map(os.path.dirname, programs), env["PATH"]])
    env |= {"no_proxy": "*", "ETCDCTL_DIAL_TIMEOUT": "30s"}
    # The tutorial's node ids are the same in every run, so parallel runs need separate DPDK runtime directories.
    env["RUNTIME_DIRECTORY"] = str(tmp_path)
    enter_new_network()
    shell = subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path, env=env, start_new_session=True)
    follow(shell, tmp_path, page[page.index("\n## 1." if "\n## 1." in page else "\n```console"):])
