# SPDX-License-Identifier: Apache-2.0
"""Tests how tools/check resumes and reports, in a tiny project, and which tests it names for the changes of this one."""
import os
import shutil

import pytest

from harness import build
from harness.common import need, run

pytestmark = pytest.mark.long

# The tiny project needs nothing from the host, and leaves the host unchanged.
STUBS = "".join(f"{name}() {{ :; }}\n" for name in (
    "choose_environment", "libraft_require", "hugepages_take", "go_require", "link_programs")) + """
engine=
sanitizer_options=(-Ddebug=false)
nproc() { echo 1; }
"""
# Each test records that it has run, and fails while the folder `broken` has its name.
FILES = {
    ".gitignore": "/build*\n/ran\n/broken\n__pycache__\n",
    "case": 'echo $1 >>"$(dirname $0)/ran"; test ! -e "$(dirname $0)/broken/$1"\n',
    "tools/lint": '#!/bin/sh\ncd "$(dirname $0)/.."; exec /usr/bin/python3 -m pytest -m style "$@"\n',
    "meson.build": """project('tiny')
custom_target(output: 'built', command: ['touch', '@OUTPUT@'], build_by_default: true)
foreach name, suite : {'unit/a': 'unit', 'unit/b': 'unit', 'sim/c': 'sim'}
    test(name, find_program('sh'), args: [files('case'), name.split('/')[1]], suite: suite)
endforeach
""",
    "pytest.ini": "[pytest]\ntestpaths = test\naddopts = -p harness.reporting -p no:cacheprovider\n",
    **{f"test/{path}.py": f"import os, pytest\n{marker}\ndef test_it(): assert os.system('sh case {path[-1]}') == 0\n"
       for path, marker in (("test_p", ""), ("test_q", ""), ("test_r", "@pytest.mark.sanitizer"),
                            ("lint/test_s", "@pytest.mark.style"), ("lint/test_clang_tidy_t", "@pytest.mark.style"))}}
# The C tests and the test r run in two builds.
ALL = "aabbccpqrrst"


class Project:
    def __init__(self, root):
        need("git", "meson", "ninja")
        self.root = root
        for name, text in FILES.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        (root / "tools/lint").chmod(0o755)
        for name in "check", "common.sh", "container.sh", "concerned.py", "results.py", "summary.py":
            shutil.copy(build.ROOT / "tools" / name, root / "tools")
        self.append("tools/container.sh", STUBS)
        self.git("init")
        self.commit()

    def git(self, *words):
        run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", *words, cwd=self.root)

    def append(self, name, text):
        with (self.root / name).open("a") as file:
            file.write(text)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--message=change")

    def check(self, *options, broken="", ci=""):
        """Runs the full tier, and returns the names of the tests that have run."""
        shutil.rmtree(self.root / "broken", ignore_errors=True)
        for name in broken:
            (self.root / "broken" / name).mkdir(parents=True)
        (self.root / "ran").write_text("")
        env = dict(os.environ, CI=ci, PYTHONPATH=str(build.ROOT / "test"), PYTEST_ADDOPTS="")
        self.output = run(self.root / "tools/check", "--full", "--no-install", *options, env=env, status=1 if broken else 0,
                          timeout=None).stdout
        return "".join(sorted((self.root / "ran").read_text().split()))


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path / "project")


def test_a_run_of_the_same_commit_resumes_except_in_ci(project):
    assert project.check(broken="bp") == ALL
    assert project.output.endswith("9 passed, 3 failed, 0 skipped\n")
    assert project.check(broken="bp", ci="true") == ALL

    assert project.check() == "bbp"
    assert "failed before it passed: build-release: python: test/test_p.py::test_it\n" in project.output
    assert "not repeated: 9 of the passed tests, which an earlier run of this commit" in project.output
    assert "build-release: python: test/test_q.py (1)\n" in project.output
    assert "\t1\tbuild-release: lint-c: test/lint/" in (project.root / "build-release/check-costs-full.tsv").read_text()
    assert project.output.endswith("12 passed, 0 failed, 0 skipped\n")
    assert "no unfinished run" in run(project.root / "tools/check", "--full", "--no-install", "--resume", status=1,
                                      env=dict(os.environ, CI="")).stderr


def test_other_sources_start_again_unless_the_run_is_resumed(project):
    project.check(broken="p")
    project.append("case", "\n")
    assert project.check(broken="p") == ALL

    project.append("test/test_q.py", "\n")
    project.commit()
    assert project.check("--resume") == "pqst"
    assert "not repeated: 8 of the passed tests, which have passed only with other sources" in project.output
    assert "the 2 files that differ from that commit concern 8 of those tests" in project.output


@pytest.mark.parametrize("file, named, unnamed", [
    ("lib/queue/direct.c", ["unit/queue/behaviour", "sim/guarantees", "test/modules/nats/test_jobs.py"], ["fuzz/route_key"]),
    ("test/clients/sdk/function_programs.py", ["test/clients/sdk/test_functions.py"], ["test/clients/sdk/test_go.py"]),
    ("lib/sdk/python/ringpost/_worker.py", ["test/clients/sdk/test_python.py"], ["test/integration/etcd/test_basic.py"])])
def test_a_file_concerns_the_tests_that_use_it(file, named, unnamed):
    tests = set(run(build.ROOT / "tools/check", "--concerned", build.ROOT / file,
                    env=dict(os.environ, RP_BUILD=str(build.folder()))).stdout.split())
    assert {"test/lint", *named} <= tests
    assert tests.isdisjoint(unnamed)
