# SPDX-License-Identifier: Apache-2.0
"""Every lint is in the fast tier, apart from those of tools/lint."""


def pytest_itemcollected(item):
    if not item.get_closest_marker("style"):
        item.add_marker("core")
