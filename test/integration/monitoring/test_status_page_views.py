# SPDX-License-Identifier: Apache-2.0
"""Tests the status page's findings, its search, and how readable and operable the page is."""
import json
import re

import pytest

from harness.browser import Browser
from harness.common import wait_until
from harness.queue_client import Client
from harness.shell import Shell

# Returns the lowest contrast of a label with its background, as WCAG 2 defines it.
LOWEST_CONTRAST = """(() => {
    const canvas = new OffscreenCanvas(1, 1).getContext("2d", {willReadFrequently: true});
    function luminance(colours) {
        for (const colour of colours) { canvas.fillStyle = colour; canvas.fillRect(0, 0, 1, 1); }
        const [r, g, b] = [...canvas.getImageData(0, 0, 1, 1).data].map(v => v / 255)
            .map(v => v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4);
        return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
    }
    const behind = e => e ? [...behind(e.parentElement), getComputedStyle(e).backgroundColor] : [];
    const samples = ["main", ".card", "th", "header"].flatMap(place => ["blue", "green", "amber", "red", "violet", "muted"]
        .filter(colour => place !== "header" || ["green", "amber", "red"].includes(colour))
        .map(colour => document.querySelector(place).appendChild(
            Object.assign(document.createElement("span"), {className: `pill ${colour}`}))));
    const lowest = Math.min(...[...document.querySelectorAll(".pill, .banner, a, th, .muted")].map(e => {
        const ratio = luminance([getComputedStyle(e).color]) / luminance(behind(e));
        return Math.max(ratio, 1 / ratio);
    }));
    samples.forEach(e => e.remove());
    return lowest;
})()"""
SMALL = [{"match": "small-*", "depth_max": 1}]


def fail_tasks(sh, queue, *ids, script="exit 1"):
    sh.work(queue, "--", "sh")
    for task_id in ids:
        sh.ctl("task", "submit", queue, script, "--id", task_id, "--attempts", "1")
        sh.ctl("task", "result", queue, task_id, status=1)


def fill_small_queues(node):
    client = Client(node)
    for number in range(60):
        client.put(f"/q/small-{number:02}/p/1", "x")


@pytest.mark.cluster(in_memory=True, config={"queues": {"policies": SMALL}})
def test_a_common_finding_hides_no_rare_one(node):
    fail_tasks(Shell(node.cluster), "broken", "a", "b", "c")
    fill_small_queues(node)
    findings = json.loads(node.run_ctl("doctor", "-j", status=1).stdout)["findings"]
    assert sorted(f["check"] for f in findings) == ["failed_tasks", "more_findings", *["queue_full"] * 20, "tasks_failing"]
    assert findings[-1]["message"] == "the node has 40 more findings: 40 queue_full"

    shown = " ".join(node.ctl("queue", "show", "broken", "-d", "0").split())
    for line in ("failed 3", "discarded 0", "resume_ms [1-9]", "keep_success_ms 3600000", "keep_failure_ms 2592000000", "depth_max no limit", "prefetch 256"):
        assert re.search(line, shown), (line, shown)


@pytest.mark.long
@pytest.mark.cluster(in_memory=True, config={"queues": {"policies": SMALL}})
def test_findings(enter, node):
    b, sh = enter(Browser()), Shell(node.cluster)
    fail_tasks(sh, "broken", "a", "b", "c")
    fail_tasks(sh, "unlucky", "a")
    fill_small_queues(node)
    b.open(f"http://{node.client}/ui")
    b.wait_text("63 findings", "57 more: list the queues", 'queue "broken" has 3 failed tasks')
    b.screenshot("findings")
    assert b.texts(".finding .pill") == ["queue full", "tasks failing", "failed tasks"]
    assert b.texts(".banner.red a") == ["broken"]
    b.click("57 more")
    b.wait_text("25 of 60")
    b.click("Remove this condition")
    b.wait_text("25 of 62")
    b.click("Kept failed tasks")
    wait_until("the failures are first", lambda: b.texts("td:first-child")[:2] == ["broken", "unlucky"])
    assert b.texts("td[data-heading='Kept failed tasks']")[:2] == ["3", "1"]
    b.screenshot("failed-tasks")
    assert not b.problems, b.problems


def find(b, queue, task_id):
    b.type("[name=queue]", queue)
    b.type("[name=id]", task_id)
    b.click("Find")


@pytest.mark.long
@pytest.mark.cluster(in_memory=True)
def test_search(enter, node):
    b, client = enter(Browser()), Client(node)
    for key in ("Übersee/t/resize:photo-1", "Übersee/t/resize:photo-2", "Übersee/t/crop:photo-2", "twin/t/a", "Twin/t/a"):
        client.put(f"/q/{key}", "x")
    b.open(f"http://{node.client}/ui#/tasks")
    b.wait_text("Find a task")
    find(b, " üBERSEE ", " photo-1 ")
    b.wait_text("Übersee / resize:photo-1", "waiting")
    find(b, "Übersee", "photo-2")
    b.wait_text("Several functions", "resize:photo-2", "crop:photo-2")
    find(b, "Übersee", "none")
    b.wait_text("No such task")
    find(b, "TWIN", "a")
    b.wait_text("but these do: Twin, twin")
    find(b, "SEE", "photo-1")
    b.wait_text("but these do: Übersee")
    find(b, "none", "a")
    b.wait_text("No such queue")
    b.evaluate("history.go(-3)")
    b.wait_text("No such task")
    assert b.evaluate("[...document.querySelectorAll('input')].map(e => e.value)") == ["Übersee", "none"]
    client.put("/q/Übersee/t/rotate:none", "x")
    b.wait_text("Übersee / rotate:none")
    b.click("Queues")
    b.wait_text("3 of 3")
    b.type("[type=search]", " üb ")
    b.wait_text("1 of 1", "Übersee")
    assert not b.problems, b.problems


@pytest.mark.long
@pytest.mark.cluster(in_memory=True)
def test_readable_and_operable(enter, node):
    b, sh, client = enter(Browser()), Shell(node.cluster), Client(node)
    b.send("Page.enable")
    b.send("Emulation.setTimezoneOverride", timezoneId="Asia/Tokyo")
    b.send("Page.addScriptToEvaluateOnNewDocument", source="{ const now = Date.now; Date.now = () => now() + 86400e3; }")
    for name, depth in ((b"first", 3), (b"second", 2), (b"raw\xff", 1), (rb"raw\xff", 1)):
        for number in range(depth):
            client.put(b"/q/%s/p/%d" % (name, number), f"in {name.hex()}")
    b.open(f"http://{node.client}/ui#/queues")
    b.wait_text("4 of 4")
    for scheme in ("dark", "light"):
        b.send("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        assert b.evaluate(LOWEST_CONTRAST) >= 4.5, scheme
    assert b.evaluate("""(cell => {
        cell.replaceChildren(Object.assign(document.createElement("span"), {textContent: "192.168.100.200"}));
        return cell.firstChild.getClientRects().length;
    })(document.querySelector("td[data-heading=Dispatcher]"))""") == 1, "a node's address wraps"

    b.evaluate("document.querySelector('td a').focus()")
    for number in range(2, 5):
        client.put(f"/q/second/p/{number}", "x")
    wait_until("the list has sorted itself", lambda: b.texts("td a")[0] == "second")
    assert b.evaluate("document.activeElement.textContent") == "first"

    # The two names look alike, and each link must lead to its own queue.
    for link, name in zip(b.evaluate("[...document.querySelectorAll('td a')].slice(2).map(a => a.href)"), (rb"raw\xff", b"raw\xff")):
        b.open(link)
        b.wait_text(r"Queues / raw\xff", f"in {name.hex()}")

    fail_tasks(sh, "broken", "a", script=f"printf 'line one\\n{'x' * 200}' >&2; exit 1")
    b.open(f"http://{node.client}/ui#/task?queue=broken&id=a")
    b.wait_text("line one", "GMT+9")
    b.screenshot("long-error")
    assert b.texts(".note.error .lines > div")[-1] == "x" * 200
    assert b.evaluate("[...document.querySelectorAll('html, .card, .note')].every(e => e.scrollWidth <= e.clientWidth + 1)")
    b.click("broken")
    b.wait_text("Failed tasks")
    assert "discarded" not in b.text()

    sh.ctl("task", "submit", "broken", "until [ -e end ]; do sleep 0.1; done", "--id", "long")
    b.open(f"http://{node.client}/ui#/task?queue=broken&id=long")
    b.wait_text("Attempt 1", "running")
    assert b.texts("td[data-heading=Lasted]")[-1].split()[-1] in ("ms", "s", "min"), "the browser's clock is a day ahead"
    sh.release("end")
    assert not b.problems, b.problems
