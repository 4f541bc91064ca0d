# SPDX-License-Identifier: Apache-2.0
"""Runs the quickstart and the Raft tests as a user with sudo, in a clean Debian 13 that imitates Ubuntu 24.04.

The root has Ubuntu's name, its version of gcc with its hardening, no container engine and no package of libraft.
After chroot, the kernel refuses user namespaces, which Ubuntu's AppArmor restricts. The workflow has the real Ubuntu.
"""
import re
import shlex

import pytest

from integration.package import roots

SOURCE = "/home/user/ringpost"
OS_RELEASE = 'NAME="Ubuntu"\nID=ubuntu\nID_LIKE=debian\nVERSION_ID="24.04"\nVERSION_CODENAME=noble\n'
# Ubuntu's gcc defines the macro whenever it optimizes.
SPECS = "*cpp_unique_options:\n+ %{!O0:%{O*:-D_FORTIFY_SOURCE=3}}\n"
RAFT_UNIT_TESTS = [f"unit/cluster/raft/{name}" for name in ("behaviour", "clocks", "join", "sim", "version", "votes")]


def hide_packages(root, names):
    root.write("/etc/apt/preferences.d/hidden", f"Package: {names}\nPin: version *\nPin-Priority: -1\n")


def make_host(root):
    root.trust_local_authorities()
    root.install("sudo gcc-13")
    root.write("/usr/lib/os-release", OS_RELEASE)
    root.write("/etc/gcc.specs", SPECS)
    root.write("/usr/local/bin/cc", '#!/bin/sh\nexec gcc-13 -specs=/etc/gcc.specs "$@"\n', 0o755)
    root.write("/etc/sudoers.d/user", 'Defaults !fqdn, env_keep += "http_proxy no_proxy"\nuser ALL=NOPASSWD: ALL\n', 0o440)
    root.copy_sources(SOURCE)
    root.run("useradd user; chown -R user: /home/user; chmod 1777 /dev/shm")


def as_user(root, script, network=True):
    return root.run(f"cd {SOURCE}; HOME=/home/user PATH=/usr/local/bin:$PATH setpriv --reuid=user --regid=user --clear-groups "
                    f"bash -ec {shlex.quote(script)} 2>&1", network)


def nothing_is_installed_if_apt_lacks_a_package(root):
    hide_packages(root, "libraft* libisal-dev")
    before = root.run("dpkg-query -W")
    output = as_user(root, "! tools/quickstart")
    assert "because libisal-dev is in none of apt's sources\n" in output and "universe" in output
    assert root.run("dpkg-query -W") == before
    hide_packages(root, "libraft*")


def quickstart_builds_libraft(root):
    assert "crossed the DPDK link" in as_user(root, "tools/quickstart; tools/quickstart --undo")
    assert "libraft" not in root.run("dpkg-query -W")
    assert "_FORTIFY_SOURCE 3" in as_user(root, "cc -O1 -dM -E - </dev/null")
    commands = as_user(root, "ninja -C build-release -t commands app/ringpostd/ringpostd")
    assert "tools/subprojects/raft-" in commands and "_FORTIFY_SOURCE" not in commands


def offline_build_needs_only_the_archive(root):
    as_user(root, "mv tools/subprojects/packagecache/*.tar.gz ..; rm -r tools/subprojects/raft-*")
    output = as_user(root, "! tools/quickstart", network=False)
    archive, folder = re.search(r"Download \S+/(\S+) on another host, and put it into (\S+)\.$", output).groups()
    output = as_user(root, f"mv ../{archive} {folder}; tools/quickstart; tools/quickstart --undo", network=False)
    assert "crossed the DPDK link" in output


def raft_tests_pass(root):
    # This is the first step of tools/check, whose other tests would take too long here.
    as_user(root, ". tools/common.sh; . tools/container.sh; install=yes; choose_environment build configure run core")
    as_user(root, f"RP_BUILD=build-release tools/test {' '.join(RAFT_UNIT_TESTS)}")
    as_user(root, "meson compile -C build-release ringpost:shared_library ringpost-node:shared_library")
    output = as_user(root, "sudo python3 -m pytest -n 2 -rs -m 'not (long or downloads)' test/integration/raft", network=False)
    print(output)
    assert all("user namespace" in line for line in output.splitlines() if line.startswith("SKIPPED"))


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(7200)
@pytest.mark.xdist_group("trixie")
def test_quickstart_and_raft_without_a_package_of_libraft(enter):
    root = enter(roots.release("trixie")).root("ubuntu")
    make_host(root)
    nothing_is_installed_if_apt_lacks_a_package(root)
    quickstart_builds_libraft(root)
    offline_build_needs_only_the_archive(root)
    raft_tests_pass(root)
