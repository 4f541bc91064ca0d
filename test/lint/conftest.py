# SPDX-License-Identifier: Apache-2.0
"""Every lint is in the fast tier."""


def pytest_itemcollected(item):
    item.add_marker("core")
