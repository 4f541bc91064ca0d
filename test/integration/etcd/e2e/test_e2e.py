# SPDX-License-Identifier: Apache-2.0
"""Tests etcd compatibility by running etcd's own end-to-end suite against ringpostd.

The suite comes from Debian's golang-etcd-server-dev (etcd 3.4). It is patched to expect ringpostd's version and the
/health text of etcd 3.5. The mode "single" has one node. The mode "raft" gives the nodes a data_dir, and gives three
members to every test that lets the suite set up its cluster.

The tests that expected.txt lists as passing run here. In Raft mode, a line of expected_raft.txt overrides that file.
"""
import ctypes
import json
import os
import pathlib
import re
import shutil

import pytest

from harness import build
from harness.common import need, run, skip
from harness.toolchains import BUILD_S, locked_cache

HERE = pathlib.Path(__file__).resolve().parent
GOPATH = pathlib.Path("/usr/share/gocode")
PACKAGE = "go.etcd.io/etcd/tests/e2e"
SUITE = GOPATH / "src" / PACKAGE
TEST_S = 300
PR_SET_CHILD_SUBREAPER = 36

# Patches for the behaviour of later etcd versions, as (file, old text, new text).
LATER = [
    ("metrics_test.go", "version.Version", '"3.6.0"'),
    ("v3_cipher_suite_test.go", "version.Version", '"3.6.0"'),
    ("metrics_test.go", '`{"health":"true"}`', '`{"health":"true","reason":""}`'),
    ("ctl_v3_alarm_test.go", '`{"health":"false"}`', '`{"health":"false","reason":"ALARM NOSPACE"}`'),
]
# Ringpost refuses an empty password, which the suite gives to the user of a certificate.
PASSWORDS = [("ctl_v3_auth_test.go", '"User example.com created", []string{""})',
              '"User example.com created", []string{"pass"})')]
# The suite's time limits suit an idle machine. These patches extend the limits, and replace a sleep by a condition.
PATIENT = [
    ("ctl_v3_test.go", "timeout := ret.getTestTimeout()", "timeout := 8 * ret.getTestTimeout()"),
    ("ctl_v3_auth_no_proxy_test.go", "time.After(60 * time.Second)", "time.After(280 * time.Second)"),
    *((file, f"time.After({limit})", "time.After(time.Minute)") for file in ("ctl_v3_elect_test.go", "ctl_v3_lock_test.go")
      for limit in ("2 * time.Second", "time.Second")),
    ("v3_curl_maxstream_test.go", "time.Sleep(3 * time.Second)", "waitForWatchers(cx, number)"),
    ("v3_curl_maxstream_test.go", "timeout: 5}", "timeout: 60}"),
    # The suite looks for its own leaked goroutines only once, and can catch a finalizer that is about to end.
    ("main_test.go", "testutil.CheckLeakedGoroutine()", "staysTrue(testutil.CheckLeakedGoroutine)"),
]
# Unless a test asks for a quorum, the suite starts one member and reads serializably. These patches give three members
# to all tests except those that expect the counters or the ids of a single member. etcdctl saves from one endpoint only,
# an alarm names the member that received the write, and the third member occupies the port that the tests give out.
THREE = [
    ("ctl_v3_test.go", "\tif !ret.quorum {", """
        if !strings.HasPrefix(t.Name(), "TestV3Metrics") && t.Name() != "TestCtlV3GetFormat" {
            ret.quorum, ret.cfg.clusterSize = true, 3
        }
        if !ret.quorum {"""),
    ("ctl_v3_snapshot_test.go", 'cx.PrefixArgs(), "snapshot", "save"',
     'cx.prefixArgs(cx.epc.EndpointsV3()[:1]), "snapshot", "save"'),
    ("ctl_v3_member_test.go", "etcdProcessBasePort+11", "etcdProcessBasePort+21"),
    ("ctl_v3_auth_test.go", "etcdProcessBasePort+11", "etcdProcessBasePort+21"),
    ("ctl_v3_alarm_test.go", 'ctlV3Put(cx, "2nd_test"', 'ctlV3Put(onMember(cx, memberList.Members[0].Name), "2nd_test"'),
]


def write_overlay(folder, raft):
    """Writes a Go overlay with the patches, and returns its path. Without `raft`, every cluster has one node."""
    sources = {path.name: path.read_text() for path in [*SUITE.glob("*.go"), HERE / "patches_test.go"]}
    for name, old, new in LATER + PASSWORDS + PATIENT + (THREE if raft else []):
        assert old in sources[name]
        sources[name] = sources[name].replace(old, new)
    for name, text in sources.items():
        if not raft:
            text = re.sub(r"(clusterSize:\s*)3\b", r"\g<1>1", text)
        if "version." not in text:
            text = text.replace('\n\t"go.etcd.io/etcd/version"', "")
        (folder / name).write_text(text)
    overlay = folder / "overlay.json"
    overlay.write_text(json.dumps({"Replace": {str(SUITE / name): str(folder / name) for name in sources}}))
    return overlay


def build_suite(mode):
    """Returns the suite's program. The first test of a mode builds it."""
    with locked_cache("etcd-e2e") as folder:
        program = folder / f"{mode}.test"
        patched_at = max(os.path.getmtime(path) for path in (__file__, HERE / "patches_test.go"))
        if program.exists() and os.path.getmtime(program) > patched_at:
            return program
        go = shutil.which("/usr/lib/go-1.19/bin/go") or "go"
        env = dict(os.environ, GO111MODULE="off", GOPATH=GOPATH, GOFLAGS="", GOCACHE=folder / "go-cache",
                   GOTOOLCHAIN="local", GOGC="400")
        program.unlink(missing_ok=True)
        run(go, "test", "-vet=off", "-gcflags=-dwarf=false", "-ldflags=-s", "-c", "-o", program,
            "-overlay", write_overlay(folder, mode == "raft"), PACKAGE, env=env, timeout=BUILD_S)
        return program


def passing(*files):
    """Returns the names of the tests that the last line about them lists as passing."""
    lines = [line.split() for file in files for line in (HERE / file).read_text().splitlines()]
    outcomes = {words[1]: words[0] for words in lines if words and words[0] != "#"}
    return [name for name, outcome in outcomes.items() if outcome == "pass"]


def working_folder(parent):
    """Returns a folder of a test's own, because the suite writes files with fixed names, and reads others through ../.."""
    folder = parent / "etcd/tests/e2e"
    folder.mkdir(parents=True)
    for name in ("integration", "etcd.conf.yml.sample"):
        (folder.parents[1] / name).symlink_to(SUITE.parents[1] / name)
    return folder


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("mode, name", [("single", name) for name in passing("expected.txt")] +
                         [("raft", name) for name in passing("expected.txt", "expected_raft.txt")])
def test_suite(netns, tmp_path, mode, name):
    """The suite uses fixed ports, so each test needs a network of its own."""
    need("go", "etcdctl", "openssl", "curl")
    if not SUITE.is_dir():
        skip("golang-etcd-server-dev is not installed")
    program = build_suite(mode)
    programs = tmp_path / "bin"
    programs.mkdir()
    (programs / "etcd").symlink_to(HERE / "etcd")
    (programs / "etcdctl").symlink_to(shutil.which("etcdctl"))
    os.environ.update(RINGPOST_APP=str(build.folder() / "app"), RINGPOST_PATH=os.environ["PATH"], RINGPOST_MODE=mode,
                      PYTHONPATH=str(build.ROOT / "test"))
    # The servers that a failed test leaves running become children of this process, so the sandbox kills them.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    result = run(program, f"-test.run=^{name}$", "-test.v", f"-test.timeout={TEST_S}s", "-bin-dir", programs,
                 "-cert-dir", GOPATH / "src/go.etcd.io/etcd/integration/fixtures",
                 cwd=working_folder(tmp_path), timeout=TEST_S + 15, errors="replace")
    assert f"--- PASS: {name}" in result.stdout
