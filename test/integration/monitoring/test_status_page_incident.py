# SPDX-License-Identifier: Apache-2.0
"""Uses the status page during an incident: as a queue's owner whose task has failed, and as an operator whose node has died.

The steps share one cluster and one browser, which take most of the time.
"""
import json
import os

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


def go(b, fragment):
    b.evaluate(f"location.hash = {json.dumps(fragment)}")


def visit_as_owner(b, root):
    b.log_in("shop", PASSWORD)
    b.wait_text("Your queues", "2 of 2", "shop-bulk in service", "shop-orders")
    assert b.texts("nav a") == ["Your queues"] and "payroll" not in b.text()
    b.screenshot("owner")

    b.click("shop-bulk")
    b.wait_text("50 tasks on this page", "mail:0 waiting")
    b.click("Next page")
    b.wait_text("10 tasks on this page", "print:59")
    b.type("[name=function]", " print ")
    b.click("Filter")
    b.wait_text("30 tasks, oldest first")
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
    go(b, "#/task?queue=shop-orders&id=later")
    b.wait_text('has no task "later"')
    sh.ctl("task", "submit", "shop-orders", "true", "--id", "later")
    wait_until("the page shows the new task", lambda: b.texts("main .title .pill") == ["succeeded"])


def lose_a_node(b, c, victim, server):
    go(b, "#/queue?name=Pool-memory")
    b.wait_text("all nodes ready", f"dispatched by {victim.name}")
    c.kill(victim)
    b.wait_text("1 node unreachable", f'Queue "Pool-memory" is unreachable. Its last dispatcher is node {victim.name}.',
                "The figures below are from")
    b.screenshot("dead-queue")

    lost = [f"Pool-memory unreachable {victim.name}", f"single offline {victim.name}"]
    b.click("Overview")
    b.wait_text("Out of service: 2 queues", *lost)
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
    holder = wait_state(c, "single")["dispatcher"]
    victim, = [n for n in c.nodes if n.ctl_json("status")["node"] == holder]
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
