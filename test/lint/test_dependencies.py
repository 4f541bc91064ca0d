# SPDX-License-Identifier: Apache-2.0
"""Checks that meson, the tools and the docs agree on the versions of the dependencies."""
import re

from lint import tree

PACKAGES = {"libdpdk": "libdpdk-dev", "jemalloc": "libjemalloc-dev", "openssl": "libssl-dev"}


def found_in(path, pattern):
    return re.findall(pattern, (tree.ROOT / path).read_text(), re.M)


def test_the_tools_check_the_versions_that_meson_requires():
    checked = dict(found_in("tools/packages.txt", r"^(\S+) >= (\S+)$"))
    assert [checked["meson"]] == found_in("meson.build", r"meson_version: '>= (.*)'")
    for library, version in found_in("meson.build", r"dependency\('([\w.-]+)', version: '>= (.*?)'"):
        assert checked.get(PACKAGES.get(library)) == version, f"give the version of {library} in tools/packages.txt"


def test_the_wrap_has_the_source_of_the_pinned_package():
    version, = found_in("tools/common.sh", r"^libraft_version=(.*)-")
    url, = found_in("tools/subprojects/raft.wrap", r"^source_url = (.*)")
    assert url.endswith(f"/raft_{version}.orig.tar.gz")
    assert found_in("docs/how-to/build.md", r"http\S+\.tar\.gz") == [url]
    assert found_in("tools/subprojects/packagefiles/raft/meson.build", r"version: '(.*?)'") == [version]
