# SPDX-License-Identifier: Apache-2.0
"""Uses the status page during an incident: as a queue's owner whose task has failed, and as an operator whose node has died.

The steps share one cluster and one browser, which take most of the time.
"""
import json
import os

import pytest

from harness.browser import Browser
from harness.common import wait_until, write_private
from harness.durable import wait_state
from harness.members import SmallCluster
from harness.secure_cluster import PASSWORD
from harness.shell import Shell
from harness.users import User

POLICIES = [{"match": "single", "durability": "disk", "copies": 1}, {"match": "*-memory", "durability": "memory"}]
TASK = "#/task?queue=shop-orders&id=charge%3A7"


def start_cluster(start):
    os.environ["ETCDCTL_USER"] = f"root:{PASSWORD}"
    c = SmallCluster(3, queues={"policies": POLICIES})
    for n in c.nodes:
        n.extra["auth"] = {"required": True, "root_password_file": write_private(f"{c.dir}/password", PASSWORD), "bcrypt_cost": 4}
    return start(c)


def dispatcher(c, queue):
    """Finds the node without the etcd API, which needs a login here."""
    holder = wait_state(c, queue)["dispatcher"]
    return next(n for n in c.nodes if n.ctl_json("status")["node"] == holder)


def go(b, fragment):
    b.evaluate(f"location.hash = {json.dumps(fragment)}")


def visit_as_owner(b, root):
    b.log_in("shop", PASSWORD)
    b.wait_text("Your queues", "2 of 2", "shop-bulk in service 0", "shop-orders in service 1")
    assert b.texts("nav a") == ["Your queues"] and "payroll" not in b.text()
    b.screenshot("owner")

    b.click("shop-bulk")
    b.wait_text("50 tasks on this page", "mail:0 waiting")
    b.click("Next page")
    b.wait_text("10 tasks on this page", "print:59")
    b.type("[name=function]", " print ")
    b.send("Input.dispatchKeyEvent", type="keyDown", key="Enter", text="\r")
    b.wait_text("30 tasks, oldest first")
    assert b.evaluate("document.activeElement.name") == "function"
    assert "mail:" not in b.text()

    b.click("Your queues")
    b.wait_text("2 of 2")
    b.evaluate("document.querySelector('a[href*=\"shop-orders&state=failed\"]').click()")
    b.wait_text("1 task, oldest first", "charge:7 failed", "card declined")
    b.screenshot("owner-tasks")
    b.click("charge:7")
    b.wait_text("Error", "card declined", "Input")
    b.screenshot("owner-task")
    b.click("shop-orders")
    b.wait_text("shop-orders / Tasks", "Log out shop")

    go(b, "#/tasks?queue=BULK")
    b.wait_text('Queue "BULK" is not among your queues, but these are: shop-bulk')
    go(b, "#/task?queue=orders&id=Charge%3A7")
    b.wait_text("but these are: shop-orders")
    b.click("shop-orders")
    b.wait_text('has no task "Charge:7". Ids are case-sensitive.')

    # A refusal ends no login, and is not remembered.
    go(b, "#/nodes")
    b.wait_text("2 of 2", "Log out shop")
    go(b, "#/task?queue=payroll&id=may")
    b.wait_text("get read permission on the prefix /q/payroll/t/", "Log out shop")
    root.grant("shop", "READ", "/q/payroll/t/")
    b.wait_text("payroll / may", "waiting")


def watch_tasks(b, sh):
    """The page of a task keeps asking after a failure, and for a task that does not exist yet."""
    go(b, TASK)
    b.wait_text("card declined")
    assert b.texts("main .title .pill") == ["failed"]
    sh.release("funds")
    sh.ctl("task", "retry", "shop-orders", "charge:7")
    wait_until("the page shows the success", lambda: b.texts("main .title .pill") == ["succeeded"])
    b.wait_text("Attempts 1 since the submission or the last retry")
    go(b, "#/task?queue=shop-orders&id=later")
    b.wait_text('has no task "later"')
    sh.ctl("task", "submit", "shop-orders", "true", "--id", "later")
    wait_until("the page shows the new task", lambda: b.texts("main .title .pill") == ["succeeded"])


def lose_a_node(b, c, victim, server):
    go(b, "#/queue?name=Pool-memory")
    b.wait_text("all nodes ready", f"dispatched by {victim.name}")
    c.kill(victim)
    b.wait_text("1 node unreachable", f'Queue "Pool-memory" is out of service. Its last dispatcher is node {victim.name}.',
                "are lost if the node has crashed", "Remedy: Start or reconnect the node", "the queue had 1 message.")
    b.screenshot("dead-queue")
    go(b, "#/queue?name=none")
    b.wait_text('Queue "none" does not exist', "1 node unreachable")
    go(b, "#/queue?name=single")
    b.wait_text("1 durable queue is offline", "ringpostctl recover --all --dry-run")

    lost = [f"Pool-memory unreachable {victim.name}", f"single offline {victim.name}"]
    b.click("Overview")
    b.wait_text("Out of service: 2 queues", 'the durable queue "single" is offline', *lost)
    assert b.text().count("is offline") == 1
    b.screenshot("dead-overview")
    b.click("Queues")
    b.wait_text("Out of service: 2 queues", "shop-bulk", *lost)
    b.screenshot("dead-queues")
    b.type("[type=search]", " pOOL ")
    b.wait_text("Out of service: 1 queue", lost[0])

    findings = json.loads(server.run_ctl("doctor", "-j", status=1).stdout)["findings"]
    assert [(f["name"], f["message"]) for f in findings if f["check"] == "queues_unreachable"] == [
        (victim.name, '2 queues of this node are out of service: "Pool-memory" (unreachable), "single" (offline)')]


def test_incident(enter, start):
    b, c = enter(Browser()), start_cluster(start)
    c.nodes[0].ctl("publish", "single", "x")
    victim = dispatcher(c, "single")
    server = c.others(victim)[0]
    victim.ctl("publish", "Pool-memory", "x")
    root, sh = User(server, "root"), Shell(c)
    sh.options = ["--endpoints", server.client]
    root.add_user("shop", readwrite=["/q/shop-"])
    for number in range(60):
        assert not root.put(f"/q/shop-bulk/t/{'print' if number % 2 else 'mail'}:{number}").error
    assert not root.put("/q/payroll/t/may").error
    worker = sh.work("shop-orders", "--", "sh")
    sh.ctl("task", "submit", "shop-orders", "[ -e funds ] || { echo card declined >&2; exit 65; }", "--id", "charge:7")
    sh.ctl("task", "result", "shop-orders", "charge:7", status=1)

    b.open(f"http://{server.client}/ui")
    visit_as_owner(b, root)
    watch_tasks(b, sh)
    worker.terminate()
    worker.communicate()

    b.click("Log out")
    b.log_in("root", PASSWORD)
    for name in ("shop-bulk", "shop-orders", "payroll"):
        wait_state(c, name)
    lose_a_node(b, c, victim, server)

    go(b, TASK)
    b.wait_text("succeeded", "1 node unreachable")
    c.kill(server)
    b.wait_text("disconnected", "The node that serves this page does not answer. The figures below are from")
    assert b.evaluate("document.querySelector('main').className") == "stale"
    assert not b.problems, b.problems


@pytest.mark.long
def test_loss_of_the_majority(enter, start):
    """The survivor's own durable queue stops, and no queue of a dead node can be taken over."""
    b, c = enter(Browser(width=1300)), start_cluster(start)
    root = User(c.nodes[0], "root")
    root.add_user("shop", readwrite=["/q/shop-"])
    queues = {}

    def two_nodes_dispatch():
        name = f"shop-{len(queues):02}"
        c.nodes[len(queues) % 3].ctl("publish", name, "x")
        queues[name] = dispatcher(c, name)
        return len({n.name for n in queues.values()}) > 1
    wait_until("two nodes have a durable queue", two_nodes_dispatch)
    (own, survivor), *_, (other, victim) = queues.items()
    victim.ctl("publish", "shop-memory", "x")
    survivor_id = int(survivor.ctl_json("status")["node"], 16)
    b.open(f"http://{survivor.client}/ui#/queues")
    b.log_in("root", PASSWORD)
    b.wait_text("shop-memory", "all nodes ready")
    killed = c.others(survivor)
    c.kill(*killed)

    b.wait_text(f"{own} too few copies {survivor.name}", f"{other} offline {victim.name}", f"shop-memory unreachable {victim.name}")
    b.screenshot("majority-queues")
    b.type("[type=search]", own)
    b.wait_text("Out of service: 1 queue", f"{own} too few copies")
    b.click(own)
    b.wait_text(f'Queue "{own}" is out of service', "Its messages are safe", "resolve no_leader first", "force-new-cluster")
    b.screenshot("majority-queue")
    b.click("Replicas")
    b.wait_text(f"{own} disk too few copies {survivor.name}", f"{other} disk offline {victim.name}")
    findings = json.loads(survivor.run_ctl("doctor", "-j", status=1).stdout)["findings"]
    assert any(f'"{own}" (too few copies)' in f["message"] for f in findings), findings

    b.click("Log out")
    b.log_in("shop", PASSWORD)
    b.wait_text("Your queues", f"{own} too few copies on node {survivor_id:x}", f"{other} offline on node")
    b.screenshot("majority-owner")
    b.click(own)
    b.wait_text(f'Queue "{own}" is out of service', "Remedy: Start the missing nodes")

    for n in killed:
        n.start()
    b.wait_text("No task matches")
    b.click("Log out")
    b.log_in("root", PASSWORD)
    b.wait_text("Log out root")
    go(b, "#/queue?name=shop-memory")
    b.wait_text(f"Its last dispatcher is node {victim.name}, which has been up for", "are lost if that node has crashed")
    assert "up for \u2013" not in b.text()
    b.screenshot("majority-restart")
    assert not b.problems, b.problems
