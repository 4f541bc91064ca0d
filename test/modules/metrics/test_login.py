# SPDX-License-Identifier: Apache-2.0
"""Tests who may read /metrics while authentication is on."""
import http.client
import os

from harness.common import WAIT_S, b64, wait_until, write_private
from harness.members import RaftCluster
from harness.ports import free_port
from harness.secure_cluster import PASSWORD
from harness.users import AuthCluster, User

SCRAPE_PASSWORD = "a password for Prometheus"


def scrape(address, authorization=None, path="/metrics"):
    connection = http.client.HTTPConnection(address, timeout=WAIT_S)
    connection.request("GET", path, headers={"Authorization": authorization} if authorization else {})
    response = connection.getresponse()
    response.body = response.read()
    connection.close()
    return response


def basic(user, password=PASSWORD):
    return "Basic " + b64(f"{user}:{password}")


def test_logins(start):
    c = AuthCluster(nodes=2, in_memory=True)
    password_file = write_private(f"{c.dir}/metrics-password", SCRAPE_PASSWORD + "\n")
    open_port, closed_port = (f"127.0.0.1:{free_port()}" for _ in c.nodes)
    node, peer = c.nodes
    node.extra["metrics"] = {"listen": open_port, "password_file": password_file}
    peer.extra["metrics"] = {"listen": closed_port, "listen_needs_login": True}
    start(c)
    root = User(node, "root")
    root.add_user("ringpost-monitor")
    root.add_user("app", readwrite=["/q/"])
    assert not root.put("/q/payroll/p/1").error
    wait_until("the metrics name the queue", lambda: b"payroll" in scrape(open_port).body)

    token, prometheus = User(node, "ringpost-monitor").token, basic("prometheus", SCRAPE_PASSWORD)
    for login in (prometheus, basic("root"), basic("ringpost-monitor"), token, f"Bearer {token}"):
        assert b"payroll" in scrape(node.client, login).body, login
    for login in (None, "Bearer forged", "Basic", "Basic !", "Basic " + b64("root"), basic("root", "wrong"), basic("nobody"),
                  basic("prometheus", ""), basic("prometheus", SCRAPE_PASSWORD[:-1] + "?"), basic("root", SCRAPE_PASSWORD)):
        refusal = scrape(node.client, login, "/metrics?all")
        assert refusal.status == 401 and b"needs a login" in refusal.body and b"payroll" not in refusal.body, login
        assert refusal.getheader("www-authenticate").startswith("Basic ")
    assert scrape(node.client, basic("app")).status == 403
    assert User(node).post("auth/authenticate", name="prometheus", password=SCRAPE_PASSWORD).error, "the login opens nothing else"

    assert [scrape(closed_port, login).status for login in (None, basic("prometheus", ""), basic("root"))] == [401, 401, 200]
    for address in (node.client, closed_port):
        assert [scrape(address, path=probe).status for probe in ("/health", "/livez", "/readyz")] == [200] * 3

    hashes = node.stat("auth_hashes")
    assert all(scrape(node.client, login).status == 200 for login in (prometheus, basic("ringpost-monitor")) * 3)
    assert node.stat("auth_hashes") == hashes > 0

    root.ok("auth/user/revoke", name="ringpost-monitor", role="ringpost-monitor")
    assert scrape(node.client, basic("ringpost-monitor")).status == 403
    write_private(password_file, "short")
    assert "fewer than 16 bytes" in "".join(map(str, vars(node.run_ctl("reload", status=1)).values()))
    write_private(password_file, SCRAPE_PASSWORD.upper())
    node.ctl("reload")
    assert [scrape(node.client, login).status for login in (prometheus, basic("prometheus", SCRAPE_PASSWORD.upper()))] == [401, 200]


def test_without_a_majority(start):
    os.environ["ETCDCTL_USER"] = f"root:{PASSWORD}"
    c = RaftCluster(nodes=2)
    for n in c.nodes:
        n.extra["auth"] = {"required": True, "root_password_file": write_private(f"{c.dir}/password", PASSWORD), "bcrypt_cost": 4}
    node, peer = start(c).nodes
    User(node, "root").add_user("ringpost-monitor")
    peer.kill()
    wait_until("the node has no leader", lambda: scrape(node.client, path="/readyz").status == 503)
    assert [scrape(node.client, login).status for login in (None, basic("ringpost-monitor"))] == [401, 200]

    def statuses():
        return [scrape(node.client, login).status for login in (None, basic("ringpost-monitor"))]
    node.kill()
    node.start()
    wait_until("the restarted node knows its users", lambda: statuses() == [401, 200])
