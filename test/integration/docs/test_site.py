# SPDX-License-Identifier: Apache-2.0
"""Builds the documentation's site, which fails on a broken link, and searches the site in a browser."""
import functools
import http.server
import os
import threading

import pytest

from clients.programs import DOWNLOADS
from harness import build, toolchains
from harness.browser import Browser
from harness.common import run

pytestmark = DOWNLOADS


@pytest.fixture
def site(sandbox):
    with toolchains.locked_cache("docs") as folder:
        run(build.ROOT / "tools/build-docs", env=dict(os.environ, RP_DOCS_DIR=str(folder)), timeout=900)
        yield folder / "site"


def test_the_site_has_every_page_and_the_api(site):
    for page in (build.ROOT / "docs").rglob("*.md"):
        name = "index" if page.stem == "README" else page.stem
        assert (site / page.parent.relative_to(build.ROOT) / f"{name}.html").exists()
    assert 'id="ringpost.Client.stream"' in (site / "tools/site/python-api.html").read_text()


@pytest.mark.long
def test_search(site, enter):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    browser, url = enter(Browser()), f"http://127.0.0.1:{server.server_port}/"
    browser.open(f"{url}?q=idempotent+jobs")
    browser.wait_text("matching documents", "Idempotent jobs")
    browser.screenshot("search")
    browser.evaluate("""document.querySelector('.md-search-result a[href$="#idempotent-jobs"]').click()""")
    browser.wait_text("Workers die, nodes crash")
    assert not browser.problems
    assert not [other for other in browser.urls if not other.startswith((url, "data:"))]
