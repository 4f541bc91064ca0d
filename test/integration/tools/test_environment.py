# SPDX-License-Identifier: Apache-2.0
"""Tests how tools/quickstart and tools/check choose between the host and a container.

Scripts play the host's programs here. package/test_other_linux.py has a real host and a real Podman, and
package/test_ubuntu.py has a real apt.
"""
import shutil

import pytest

from harness import build
from harness.common import need, run

BASIC = "bash sh awk basename cat cp dirname flock grep head mkdir mktemp nproc rm sed sha256sum tail timeout".split()
WITH_LIBRARIES = {"ninja": "", "etcdctl": "", "pkg-config": "",
                  "meson": 'case $* in *build-release*) echo "error: meson got $*"; exit 1 ;; esac'}
both_tools = pytest.mark.parametrize("tool", ["quickstart", "check"])


def engine(info=""):
    return f'case $1 in info) echo "{info}" ;; run) echo "${{0##*/}} $*"; exit 7 ;; esac'


def debian(missing, state):
    """Returns the programs of a Debian on which one package is in an unusable state."""
    return {"apt-get": "exit 1", "dpkg-query": f'case $* in *{missing}) echo "{state}" ;; '
                                               '*libraft-dev) echo installed 0.22.1-1 ;; *) echo installed ;; esac'}


def ubuntu(**candidates):
    """Returns the programs of an Ubuntu without any of the packages. apt offers those versions, and otherwise version 99."""
    need("dpkg")
    cases = "".join(f'{name}) version="{version}" ;; ' for name, version in candidates.items())
    return {"codename": "echo noble", "apt-get": "exit 1", "sudo": 'echo "sudo $*"', "python3": "exit 1",
            "dpkg": f'{shutil.which("dpkg")} "$@"', "dpkg-query": '[ "$*" = "-W dpkg" ]',
            "apt-cache": f'for name; do case $name in {cases} *) version=99 ;; esac; '
                         r'printf "%s:\n  Installed: (none)\n  Candidate: %s\n" "$name" "$version"; done'}


@pytest.fixture
def host(tmp_path):
    """host(programs, tool, ...) runs a tool as the user 1000, on a host that has only those programs and the basic ones."""
    tools, path = tmp_path / "tools", tmp_path / "bin"
    tools.mkdir()
    path.mkdir()
    for name in "quickstart", "check", "common.sh", "container.sh", "packages.txt":
        shutil.copy(build.ROOT / "tools" / name, tools)
    run("install", "-D", "-t", tools / "subprojects", build.ROOT / "tools/subprojects/raft.wrap")
    with open(tools / "common.sh", "a") as common:
        common.write("hugepages_take() { :; }\nhost_codename() { codename; }\n")
    for name in BASIC:
        (path / name).symlink_to(shutil.which(name))

    def run_tool(programs, tool, *options, status=1):
        for name, script in {"id": "echo 1000", "uname": "echo x86_64", "codename": "echo trixie", **programs}.items():
            (path / name).write_text(f"#!/bin/sh\n{script}\n")
            (path / name).chmod(0o755)
        result = run(tools / tool, *options, status=status, env={"PATH": path, "HOME": tmp_path, "TMPDIR": tmp_path})
        return result.stdout + result.stderr
    return run_tool


@both_tools
def test_host_with_the_libraries_needs_neither_dpkg_nor_a_container(host, tool):
    output = host({**WITH_LIBRARIES, "podman": engine(), "python3": "exit 1"}, tool)
    assert "meson got" in output and "-Dwerror=false" in output


def test_missing_library_is_named(host):
    meson = "echo 'meson.build:1:0: ERROR: Dependency libisal not found'; exit 1"
    output = host({**WITH_LIBRARIES, "meson": meson, "podman": engine()}, "quickstart", status=7)
    assert "libisal not found" in output and "using a Debian container" in output


@both_tools
def test_both_remedies_are_named_if_the_engine_does_not_run(host, tool):
    output = host({"docker": "echo Cannot connect >&2; exit 1"}, tool)
    assert "docker is installed, but does not work: Cannot connect" in output
    assert "Install Podman or Docker" in output and "tools/packages.txt" in output and "apt-get" not in output


@both_tools
@pytest.mark.parametrize("name, info, user", [("podman", "true", "--user=0:0"), ("docker", "", "--user=1000:1000"),
                                              ("docker", "[name=rootless]", "--user=0:0")])
def test_container_gets_the_user_and_the_options_and_returns_its_status(host, tool, name, info, user):
    output = host({"podman": "exit 125", name: engine(info)}, tool, "--no-install", status=7)
    assert f"{name} run " in output and user in output and f"tools/{tool} --no-install --no-install" in output


@both_tools
def test_debian_uses_a_container_only_if_it_cannot_install(host, tool):
    programs = {**debian("meson", "not-installed"), "podman": engine()}
    assert "needs root or sudo" in host(programs, tool, status=7)
    output = host({**programs, "sudo": 'case $* in *apt_install*) echo "$*"; exit 1 ;; esac'}, tool)
    assert "apt_install meson" in output and "podman" not in output


@both_tools
def test_debian_refuses_another_revision_of_libraft(host, tool):
    programs = {**WITH_LIBRARIES, **debian("libraft-dev", "installed 0.22.1-9"), "sudo": "exit 1", "python3": "exit 1"}
    for options in [], ["--no-install"]:
        output = host(programs, tool, *options)
        assert "apt-get install 'libraft-dev=" in output
        assert "meson got" not in output


@both_tools
def test_debian_without_backports_leaves_libraft_to_meson(host, tmp_path, tool):
    programs = {**WITH_LIBRARIES, **debian("libraft-dev", "not-installed"), "codename": "echo bookworm", "pkg-config": "exit 1",
                "sudo": 'echo "sudo $*"; [ "$2" = true ]', "python3": "exit 1", "podman": engine()}
    output = host(programs, tool)
    assert output.index("libraft_install_from") < output.index("meson got")
    # Once meson has the source, the tools no longer ask for root.
    (tmp_path / "tools/subprojects/raft-0.22.1").mkdir()
    output = host(programs, tool)
    assert "meson got" in output and "sudo" not in output


@both_tools
def test_ubuntu_installs_packages_and_leaves_libraft_to_meson(host, tool):
    output = host({**WITH_LIBRARIES, **ubuntu(meson="1.3.2-1ubuntu1"), "pkg-config": "exit 1", "podman": engine()}, tool)
    assert output.index("apt_update") < output.index("apt_install build-essential") < output.index("meson got")
    assert "libraft_install" not in output and "podman" not in output


@pytest.mark.parametrize("version, cause", [("0.61.2-1", "meson 0.61.2-1 is older than 1.0.0"), ("2:0.9", "is older than"),
                                            ("(none)", "meson is in none of apt's sources")], ids=["old", "epoch", "absent"])
def test_ubuntu_installs_nothing_if_one_package_is_unusable(host, version, cause):
    output = host(ubuntu(meson=version), "quickstart")
    assert cause in output and "universe" in output and "apt_install" not in output
    assert "apt_install" not in host({**ubuntu(meson=version), "podman": engine()}, "quickstart", status=7)


@pytest.mark.parametrize("step", ["update", "install"])
def test_ubuntu_uses_a_container_if_apt_fails(host, step):
    programs = {**ubuntu(), "sudo": f"case $* in *apt_{step}*) exit 1 ;; esac", "podman": engine()}
    assert f"apt-get {step} fails" in host(programs, "quickstart", status=7)


def test_ubuntu_honours_no_install(host):
    output = host(ubuntu(), "quickstart", "--no-install")
    assert "sudo" not in output and "Run as root: apt-get install" in output


def test_failed_download_of_libraft(host):
    programs = {**WITH_LIBRARIES, **ubuntu(), "meson": "echo Looking for a fallback subproject for the dependency raft; exit 1"}
    assert ".orig.tar.gz on another host" in host(programs, "quickstart")
    host({**programs, "podman": engine()}, "quickstart", status=7)


def test_incomplete_sources_of_libraft(host):
    programs = {**WITH_LIBRARIES, **ubuntu(), "meson": "echo ERROR: Subproject exists but has no meson.build file; exit 1"}
    assert "tools/subprojects/raft-0.22.1 is incomplete" in host(programs, "quickstart")


def test_unknown_part_of_the_long_tier(host):
    assert 'no part "nic"; name some of: guarantees nics' in host({}, "check", "--long=fuzz,nic")


@pytest.mark.parametrize("options, wanted, unwanted", [
    (["--full"], {"qemu-system-x86", "cargo", "chromium"}, {"clang", "podman"}),
    (["--long=fuzz"], {"clang"}, {"qemu-system-x86", "cargo", "etcd-server"}),
    (["--long=nics,guarantees"], {"qemu-system-x86", "driverctl", "spin"}, {"clang", "cargo", "podman"}),
    (["--long"], {"cargo", "driverctl", "spin", "clang", "podman"}, set()),
], ids=["full", "fuzz", "two_parts", "long"])
def test_a_tier_asks_only_for_its_own_packages(host, options, wanted, unwanted):
    programs = {**debian("meson", "not-installed"), "dpkg-query": 'case $* in "-W dpkg") ;; *) exit 1 ;; esac'}
    named = set(host(programs, "check", *options).replace(". ", " ").split())
    assert wanted <= named and not unwanted & named


@both_tools
def test_unknown_argument(host, tool):
    assert "unknown argument" in host({}, tool, "--no-such")
