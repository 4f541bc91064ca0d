# SPDX-License-Identifier: Apache-2.0
"""Tests a build with mbedtls 4.1 from conda-forge, and one whose control thread gets its TLS from the host's mbedtls."""
import contextlib
import http.client
import json
import os
import ssl
import sys

import pytest

from harness import build, toolchains
from harness.common import WAIT_S, b64, need, run, wait_until, write_private
from harness.namespaces import enter_new_network
from integration.security.test_init import Host, init
from integration.upgrade import previous_release

pytestmark = [pytest.mark.long, pytest.mark.downloads, pytest.mark.timeout(3600), pytest.mark.xdist_group("mbedtls4")]

PACKAGE = "mbedtls=4.1"
DAEMON = "app/ringpostd/ringpostd"
TARGETS = ["ringpostd:executable", "ringpostctl:executable", "embed:executable", "ringpost:shared_library",
           "grpc_echo_server", "load_client"]
C_TESTS = ["unit/base/tls/checks", "unit/base/tls/limits", "unit/base/tls/session", "unit/cluster/link/tls",
           "unit/api/auth/login", "unit/api/auth/service", "unit/api/auth/token", "unit/api/etcd/maintenance",
           "fuzz/jwt", "fuzz/gateway_json"]
PYTHON_TESTS = [
    "integration/cluster/test_slow_handshake.py",
    "integration/daemon/test_reload.py::test_certificates",
    "integration/etcd/test_gateway.py",
    "integration/etcd/test_tls.py",
    "integration/raft/test_auth.py",
    "integration/raft/test_members.py::test_recovery",
    "integration/raft/test_members.py::test_tls",
    "integration/security",
    "modules/nats/test_security.py",
    "unit/api/grpc/test_interop.py::test_client_certificate",
    "unit/api/grpc/test_interop.py::test_tls",
]


@pytest.fixture
def meson_setup():
    """The beginning of a command that configures a build with mbedtls 4.1."""
    def install(prefix):
        toolchains.download("mbedtls", "micromamba", "create", "-y", "-q", "-p", prefix, "-c", "conda-forge", PACKAGE)

    need("meson", "ninja")
    prefix = toolchains.cached("mbedtls4", [PACKAGE], install)
    return ["meson", "setup", f"-Dpkg_config_path={prefix}/lib/pkgconfig"]


@pytest.fixture
def folder(meson_setup):
    return build_beside("-mbedtls4", meson_setup)


def build_beside(suffix, meson_setup):
    """Returns a build folder. It lies beside the main build and has the same options, so ccache serves most of the files."""
    path = build.folder().with_name(build.folder().name + suffix)
    if not (path / "build.ninja").exists():
        inherited = ("debug", "optimization", "werror", "clickhouse", "postgres", "rmb")
        run(*meson_setup, *(f"-D{name}={str(build.option(name)).lower()}" for name in inherited), path, build.ROOT, timeout=None)
    run("meson", "compile", "-C", path, "-j", len(os.sched_getaffinity(0)), *TARGETS, timeout=None)
    return path


def test_tls_of_mbedtls_4_is_refused(meson_setup, tmp_path):
    refusal = run(*meson_setup, "-Dcontrol_tls=mbedtls", tmp_path / "build", build.ROOT, status=1, timeout=None)
    assert "use -Dcontrol_tls=openssl" in refusal.stdout


def test_c_tests(folder):
    run("meson", "test", "-C", folder, "--print-errorlogs", *C_TESTS, env=os.environ | {"MALLOC_PERTURB_": "0"}, timeout=None)
    headers = run("ninja", "-C", folder, "-t", "deps").stdout.split()
    assert not {path for path in headers if path.startswith("/usr/include/mbedtls")}, "a target lacks dep_mbedtls"


def test_no_call_needs_locks(folder):
    """This mbedtls has no threading support, so the daemon may call only functions without global state."""
    symbols = run("nm", "-D", "--undefined-only", folder / DAEMON).stdout.split()
    calls = [name for name in symbols if name.startswith(("mbedtls_", "psa_"))]
    stateless = ("mbedtls_base64_", "mbedtls_ct_", "mbedtls_md", "mbedtls_platform_zeroize")
    assert calls and not [name for name in calls if not name.startswith(stateless)]
    assert "libtfpsacrypto" in run("ldd", folder / DAEMON).stdout


def test_python_tests(folder):
    run_python_tests(folder)


def test_python_tests_with_the_tls_of_mbedtls():
    need("meson", "ninja")
    run_python_tests(build_beside("-mbedtls", ["meson", "setup", "-Dcontrol_tls=mbedtls"]))


def run_python_tests(folder):
    run(sys.executable, "-m", "pytest", "-m", "not (long or release or downloads)", *PYTHON_TESTS, cwd=build.ROOT / "test",
        env=os.environ | {"RP_BUILD": str(folder)}, timeout=None)


def token_flags(kind, key_file):
    if kind == "simple":
        return []
    key = run("openssl", "genrsa", 2048).stdout if kind == "jwt-rs256" else "k" * 100
    return [f"--auth-token={kind}", f"--auth-jwt-private-key={write_private(key_file, key)}"]


@pytest.mark.parametrize("token_kind", ["simple", "jwt-hs256", "jwt-rs256"])
def test_mixed_cluster(folder, tmp_path, token_kind):
    """This build, the main build and the previous release form a secured cluster, and accept each other's tokens."""
    def post(address, path, token="", **body):
        tls = ssl.create_default_context(cafile=files / "ca.pem")
        with contextlib.closing(http.client.HTTPSConnection(address, 2379, context=tls, timeout=WAIT_S)) as connection:
            connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": token} if token else {})
            return json.load(connection.getresponse())

    def doctor():
        return run("sh", "-c", f". {files}/env; {folder}/app/ringpostctl/ringpostctl doctor", status=None).stdout

    builds = {"hosts/a": folder, "hosts/b": build.folder(), "hosts/c": previous_release.programs(), "edge": folder}
    members = {"a": "127.0.0.2", "b": "127.0.0.3", "c": "127.0.0.4"}
    files, flags = tmp_path / "cluster", token_flags(token_kind, tmp_path / "key")
    enter_new_network()
    with previous_release.in_use():
        init(files, *(f"{name}={address}" for name, address in members.items()))
    for name, programs in builds.items():
        host = Host(tmp_path / os.path.basename(name))
        host.data.mkdir()
        host.command[0] = programs / DAEMON
        host.install(files / name)
        host.start(*flags)
    wait_until("the cluster is healthy", lambda: "4 of 4 nodes: 0 errors" in doctor())

    password = (files / "root-password").read_text().strip()
    for issuer in members.values():
        token = post(issuer, "auth/authenticate", name="root", password=password)["token"]
        for verifier in members.values():
            assert "header" in post(verifier, "kv/put", token, key=b64("k"))
            assert "invalid auth token" in post(verifier, "kv/put", token[:-16] + "0" * 16, key=b64("k"))["error"]
