# SPDX-License-Identifier: Apache-2.0
"""Builds the documentation's site, which fails on a broken link, and searches the site in a browser."""
import functools
import http.server
import json
import os
import threading
import urllib.parse

import pytest

from clients.programs import DOWNLOADS
from harness import build, toolchains
from harness.browser import Browser
from harness.common import run, wait_until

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
    searched = json.loads((site / "search/search_index.json").read_text())["docs"]
    assert not [entry["location"] for entry in searched if entry["location"].startswith("test/rules/")]


@pytest.fixture
def url(site):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}/"


@pytest.mark.long
def test_search(url, enter):
    browser = enter(Browser())
    browser.open(f"{url}?q=idempotent+jobs")
    browser.wait_text("matching documents", "Idempotent jobs")
    browser.screenshot("search")
    browser.evaluate("""document.querySelector('.md-search-result a[href$="#idempotent-jobs"]').click()""")
    browser.wait_text("Such a job survives the crashes of")
    browser.open(f"{url}?q=per_peer")
    browser.wait_text("matching documents", "Configuration")
    first_heading = "document.querySelector('.md-search-result__item h2')?.textContent ?? ''"
    for question in "line rate", "100G", "firewall", "change a node's address", "RHEL", "uninstall":
        browser.open(f"{url}?q={urllib.parse.quote_plus(question)}")
        wait_until(f"the first result is about {question}", lambda: question.lower() in browser.evaluate(first_heading).lower())
    assert not browser.problems
    assert not [other for other in browser.urls if not other.startswith((url, "data:"))]


@pytest.mark.long
def test_the_copy_button_takes_only_the_commands(url, enter):
    browser = enter(Browser())
    browser.open(url)
    browser.wait_text("ringpostctl nodes")
    block = "[...document.querySelectorAll('pre')].find(pre => pre.innerText.includes('ringpostctl nodes'))"
    browser.evaluate(f"{block}.scrollIntoView()")
    wait_until("the block has its button", lambda: browser.evaluate(f"{block}.querySelector('button') !== null"))
    # The theme puts the text into a temporary field, and then gives the command "copy".
    browser.evaluate("document.execCommand = () => window.copied = document.querySelector('body > textarea').value")
    browser.evaluate(f"{block}.querySelector('button').click()")
    assert [line.split()[0] for line in browser.evaluate("copied").splitlines() if line] == ["ringpostd", "ringpostctl"]
