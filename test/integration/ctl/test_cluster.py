# SPDX-License-Identifier: Apache-2.0
"""Operates three nodes with TLS and authentication, using only ringpostctl and the status page of the first node.

The JSON output must follow the schemas in docs/reference/schema.
"""
import base64
import json
import re
import shlex
import subprocess
import uuid

from harness import schemas
from harness.cluster import consumer_key
from harness.common import WAIT_S, wait_until
from harness.faults import faketime_preload, suspend
from harness.ports import free_port
from harness.secure_cluster import PASSWORD, SecureCluster

POLICIES = "{match: small, depth_max: 5}"


def valid(schema, text):
    return schemas.validate(schema, json.loads(text))


def ask(c, *words, schema=None):
    return valid(schema or words[0], c.run(*words, "-j").stdout)


def fails(c, text, *words, status=1, **variables):
    r = c.run(*words, status=status, **variables)
    assert text in r.stderr and not r.stdout, r


def findings(c, *options):
    r = c.run("doctor", "-j", *options, status=None)
    found = valid("doctor", r.stdout)["findings"]
    assert r.returncode == bool(found)
    assert all(f["remedy"] for f in found), found
    return found


def wait_finding(c, check, *options, text=""):
    """Waits until doctor reports a check whose message contains `text`, and returns the finding."""
    def reported():
        every = findings(c, *options)
        found = [f for f in every if f["check"] == check and text in f["message"]]
        assert found, every
        return found[0]
    return wait_until(f"doctor reports {check}", reported)


def wait_healthy(c):
    wait_until("doctor finds nothing", lambda: c.run("doctor", "--seconds", "3600"))


def follow_remedy(c, finding):
    """Runs the command that a remedy quotes."""
    return c.run(*shlex.split(re.search("`ringpostctl (.*?)`", finding["remedy"])[1])).stdout


def on_page(c, node, check, **request):
    assert check in [f["check"] for f in c.page("Diagnose", node, **request)["findings"]]


def publish_at(c, node, queue, *words):
    """Creates a queue that `node` dispatches."""
    c.run("publish", queue, *words, ETCDCTL_ENDPOINTS=node.client)
    for n in c.nodes:
        n.wait_dispatcher(queue)


def queue_row(c, name):
    row, = ask(c, "queues", "-x", name)["queues"]
    return row

# ---- four incidents ----


def dead_link(c):
    """The third node starts with a link certificate for another host."""
    third = c.nodes[2]
    wait_finding(c, "peer_without_link", text="does not name")
    wait_until("only the links of the third node are down", lambda: [
        (x["state"] == "up") == (third.hex_id not in (x["from"], x["node"]))
        for x in ask(c, "links")["links"]] == [True] * 6)
    assert all(x["state"] != "up" for x in c.page("Links", third)["links"])

    publish_at(c, third, "detour", "first")
    c.run("publish", "detour", "second")
    assert "in use" in c.run("links").stdout, "the message did not take the gRPC fallback"
    assert c.run("consume", "detour", "-n", "2").stdout == "first\nsecond\n"

    c.issue(third, "peer.pem")
    assert ask(c, "--node", "n2", "reload", schema="reload")["node"] == third.hex_id
    wait_until("all links are up", lambda: [x["state"] for x in ask(c, "links")["links"]] == ["up"] * 6)


def stuck_consumer(c):
    """A consumer at the third node takes two messages of a queue on the second node, and never acks them."""
    _, second, third = c.nodes
    publish_at(c, second, "orders", "pizza", "-n", "3")
    who = str(uuid.uuid4())
    # A consumer on the dispatcher, which matches no message, keeps the queue from moving to the third node.
    bystander = str(uuid.uuid4())
    second.etcdctl("put", f"/q/orders/c/{bystander}", ";match=nothing")
    second.watch(f"/q/orders/c/{bystander}")
    second.wait_consumer("orders", bystander)
    third.etcdctl("put", f"/q/orders/c/{who}", ";prefetch=2")
    third.watch(f"/q/orders/c/{who}")

    finding = wait_finding(c, "consumer_stuck", "--seconds", "0.2", text="2 unacked")
    assert (finding["queue"], finding["consumer"]) == ("orders", who), finding
    dispatcher, = (n for n in c.nodes if n.hex_id == finding["node"])
    on_page(c, dispatcher, "consumer_stuck", stuck_ns=1)
    assert c.page("Rank", dispatcher, consumers=True, order="oldest", limit=1)["consumers"][0]["uuid"] == who
    row, = (x for x in ask(c, "consumers", "orders")["consumers"] if x["uuid"] == who)
    assert (row["node"], row["state"], row["unacked"], row["user"]) == (third.hex_id, "full", 2, "root"), row
    assert row["client"].startswith("127.0.0.1:") and not row["here"], row
    message = ask(c, "queue", "peek", "orders", schema="queue_peek")["messages"][0]
    steps = ask(c, "trace", "orders", message["id"])["traces"][0]["steps"]
    assert (steps[-1]["step"], steps[-1]["consumer"]) == ("delivered", who), steps

    follow_remedy(c, finding)
    assert c.run("consume", "orders", "-n", "3").stdout == "pizza\n" * 3
    assert queue_row(c, "orders")["messages"] == 0


def full_queue(c):
    second = c.nodes[1]
    publish_at(c, second, "small", "x", "-n", "5")
    fails(c, "RESOURCE_EXHAUSTED", "publish", "small", "one too many")
    finding = wait_finding(c, "queue_full", text="5 of 5 messages")
    assert (finding["severity"], finding["name"]) == ("error", "n1"), finding
    on_page(c, second, "queue_full")
    row = queue_row(c, "small")
    assert (row["messages"], row["refused"], row["dispatcher"], row["here"]) == (5, 1, second.hex_id, False), row
    assert re.search(r"^small +n1 +5 ", c.run("queues").stdout, re.M)
    assert ask(c, "queue", "show", "small", "-d", "0", schema="queue_show")["queue"]["messages"] == 5
    assert {q["name"]: q["messages"] for q in ask(c, "top", "-n", "1")["queues"]}["small"] == 5

    assert follow_remedy(c, finding) == "5 messages removed\n"
    c.run("publish", "small", "fits again")
    assert c.run("consume", "small", "-n", "1").stdout == "fits again\n"


def poison_message(c):
    """A worker asks to retry one message again and again, in a queue without a limit on deliveries."""
    third = c.nodes[2]
    publish_at(c, third, "mail", "poison", "-k", "bad-1")
    watch = third.watch(consumer_key("mail"))

    def retry(deliveries):
        wait_until(f"delivery {deliveries}", lambda: watch.lines().count("poison") == deliveries)
        third.etcdctl("put", watch.key_of("poison"), "retry:0")
    for i in range(5):
        retry(i + 1)

    finding = wait_finding(c, "poison_message", text="6 times")
    on_page(c, third, "poison_message")
    assert re.search(r"bad-1 +unacked +- +\S+ +6 ", follow_remedy(c, finding))
    for n in c.nodes:
        n.extra["queues"] = f"{{policies: [{POLICIES}, {{match: mail, deliveries_max: 3, dead_letter: mail-dead}}]}}"
        n.write_config()
    c.run("--node", "n2", "reload")
    finding = wait_finding(c, "config_differs")
    assert finding["message"] == "queues.policies[1].match is mail on this node, but absent on node n0", finding
    for name in ("n0", "n1"):
        c.run("--node", name, "reload")
    retry(6)

    finding = wait_finding(c, "dead_letters")
    assert re.search(r"mail +bad-1 +deliveries", follow_remedy(c, finding))
    holder, = (n for n in c.nodes if n.hex_id == finding["node"])
    assert [q["name"] for q in c.page("Rank", holder, dead_letters=True, order="messages", limit=9)["queues"]] == ["mail-dead"]
    assert base64.b64decode(c.page("Messages", holder, queue="mail-dead", exact=True)["messages"][0]["value"]).endswith(b"poison")
    # The worker has been fixed.
    assert c.run("dead-letters", "replay", "mail-dead").stdout == "1 message replayed\n"
    wait_until("the message is back", lambda: watch.lines().count("poison") == 7)
    third.etcdctl("del", watch.lines()[-3])
    assert queue_row(c, "mail")["messages"] == 0


def parked_message(c):
    """A message reaches deliveries_max in a queue without a dead-letter queue."""
    third = c.nodes[2]
    for n in c.nodes:
        n.extra["queues"] = f"{{policies: [{POLICIES}, {{match: bills, deliveries_max: 1}}]}}"
        n.write_config()
    for name in ("n0", "n1", "n2"):
        c.run("--node", name, "reload")
    publish_at(c, third, "bills", "poison", "-k", "bad-2")
    watch = third.watch(consumer_key("bills"))
    wait_until("the message arrives", lambda: "poison" in watch.lines())
    third.etcdctl("put", watch.key_of("poison"), "retry:0")

    finding = wait_finding(c, "parked_messages", text="1 parked message")
    assert re.search(r"bad-2 +parked", follow_remedy(c, finding))
    assert (queue_row(c, "bills")["parked"], queue_row(c, "bills")["in_flight"]) == (1, 0)
    holder, = (n for n in c.nodes if n.hex_id == finding["node"])
    assert len(c.page("Messages", holder, queue="bills", exact=True, parked=True)["messages"]) == 1
    assert c.run("parked", "requeue", "bills").stdout == "1 parked message requeued\n"
    wait_until("the message is back", lambda: watch.lines().count("poison") == 2)
    third.etcdctl("del", watch.key_of("poison"))
    assert queue_row(c, "bills")["messages"] == 0


def test_incidents(enter):
    c = SecureCluster(config={"queues": f"{{policies: [{POLICIES}]}}"})
    c.issue(c.nodes[2], "peer.pem", address="10.9.9.9")
    enter(c)
    wait_until("all nodes are online", lambda: all(
        [x["state"] for x in n.ctl_json("nodes")["nodes"]] == ["online"] * 3 for n in c.nodes))
    for incident in (dead_link, stuck_consumer, full_queue, poison_message, parked_message):
        incident(c)
        wait_healthy(c)
    assert c.run("doctor").stdout == "checked 3 of 3 nodes: 0 errors, 0 warnings\n"

# ---- other scenarios ----


def test_silent_node(start):
    """A node that is frozen or has crashed is shown as such, and its queues never as empty."""
    c = start(SecureCluster(config={"links": {"dead_after_ms": 600000}}))
    _, second, third = c.nodes
    publish_at(c, second, "seen", "x")
    publish_at(c, third, "hidden", "x", "-n", "7")
    assert [n["messages"] for n in ask(c, "status")["other_nodes"]] in ([1, 7], [7, 1])

    suspend(third.process)
    r = c.run("queues")
    assert re.search(r"^hidden +n2 +\? +\? +\? ", r.stdout, re.M) and re.search(r"^seen +n1 +1 ", r.stdout, re.M), r
    assert f"node n2 ({third.hex_id}) did not answer" in r.stderr

    third.kill()
    listing = ask(c, "queues")
    assert [q["name"] for q in listing["queues"]] == ["seen"], listing
    assert listing["unavailable"] == [{"name": "hidden", "dispatcher": third.hex_id, "unreachable": True}], listing
    for value in (listing, ask(c, "status"), ask(c, "links"), ask(c, "consumers"), ask(c, "top", "-n", "1")):
        assert [(n["node"], n["name"]) for n in value["unanswered"]] == [(third.hex_id, "n2")], value
    assert re.search(r"^n2 +no answer +\? ", c.run("status").stdout, re.M)
    assert re.search(r"^n2 +\? +\? +no answer ", c.run("links").stdout, re.M)
    assert "2 of 3 nodes, through node n0; no answer from n2" in c.run("top", "-n", "1").stdout
    assert wait_finding(c, "no_answer")["name"] == "n2"
    fails(c, "cannot reach the dispatcher", "queue", "purge", "hidden")
    fails(c, "did not answer", "--node", "n2", "status")
    assert "did not answer" in c.page("Status", third)["message"]

    c.run("--node", second.hex_id, "drain", "--exit")
    assert second.process.wait(WAIT_S) == 0
    assert queue_row(c, "seen")["here"]


def check_connection(c):
    second = c.nodes[1]
    nothing = {"ETCDCTL_ENDPOINTS": None, "ETCDCTL_CACERT": None, "ETCDCTL_USER": None}
    login = ("--user", "root", "--password", PASSWORD)
    for words, variables in (
            (("--endpoints", second.client, "--cacert", c.ca, *login), nothing),
            (("--endpoints", second.address, "--insecure-skip-tls-verify", *login, "--dial-timeout=1m30s"), nothing),
            (("--endpoints", f"127.0.0.1:{free_port()},{second.address}", "--command-timeout", "60s"), {}),
            (("--endpoints", f"unix://{second.admin}"), {"ETCDCTL_USER": None}),
            ((), {"RINGPOSTCTL_ENDPOINTS": second.client, "ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": PASSWORD}),
            ((), {"ETCDCTL_ENDPOINTS": f"{second.client}/", "ETCDCTL_CACERT": None, "ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "True"}),
            (("--endpoints", second.client, "--endpoints", f"127.0.0.1:{free_port()}", "--insecure-skip-tls-verify=true", *login),
             nothing),
            (("--endpoints", second.client, *login), {**nothing, "SSL_CERT_FILE": c.ca}),
            (("--node", "n1"), {})):
        assert c.run("status", *words, **variables).stdout.startswith("node n1 ")
    fails(c, "give --user", "status", ETCDCTL_USER=None)
    fails(c, "cannot log in", "status", ETCDCTL_USER="root:wrong")
    fails(c, "needs --cacert", "status", status=2, ETCDCTL_CACERT=None, SSL_CERT_FILE=f"{c.dir}/missing")
    fails(c, "cannot reach", "status", "--insecure-skip-tls-verify=false", ETCDCTL_CACERT=None,
          ETCDCTL_INSECURE_SKIP_TLS_VERIFY="true", SSL_CERT_FILE=f"{c.dir}/other.pem")
    fails(c, "cannot reach", "status", ETCDCTL_CACERT=f"{c.dir}/other.pem")
    fails(c, "is not a duration", "status", "--dial-timeout", "5", status=2)
    fails(c, "no node has the name", "--node", "n7", "status")
    fails(c, "does not take --node", "--node", "n1", "impair", "0", status=2)
    for words in (("drain",), ("undrain",), ("reload",), ("log", "debug")):
        fails(c, "name the node with --node", *words, status=2, ETCDCTL_ENDPOINTS=f"{c.nodes[0].client},{second.client}")
    fails(c, 'try "queue show", "queue set"', "queue", "list", status=2)
    assert "queue show QUEUE" in c.run("queue", "--help").stdout
    fails(c, "unknown option", "streams", "-x", status=2)


def check_messages(c):
    """publish and consume work for a user without the role root, and leave the rest of the queue untouched."""
    c.add_tenant("app", "/q/app-")
    app = {"ETCDCTL_USER": f"app:{PASSWORD}"}
    fails(c, "permission denied", "queues", **app)
    fails(c, "permission denied", "--node", "n1", "config", **app)
    fails(c, "permission denied", "publish", "other", "x", **app)
    c.run("publish", "app-1", "-k", "first", data="two\nlines", **app)
    assert c.run("publish", "app-1", "v", "-n", "2", **app).stdout == "2 messages published\n"
    message = valid("consume", c.run("consume", "app-1", "-n", "1", "-j", **app).stdout)
    assert (message["key"], base64.b64decode(message["value"])) == ("first", b"two\nlines"), message
    assert [m["attempt"] for m in ask(c, "queue", "peek", "app-1", schema="queue_peek")["messages"]] == [0, 0]

    with open("/dev/full", "w", encoding="ascii") as full:
        r = subprocess.run(c.ctl_command("--endpoints", c.nodes[0].client, "consume", "app-1"), stdout=full,
                           stderr=subprocess.PIPE, timeout=WAIT_S, check=False)
    assert r.returncode == 1 and queue_row(c, "app-1")["messages"] == 2, "a message that was not printed is gone"
    consumer = subprocess.Popen(c.ctl_command("--endpoints", c.nodes[1].client, "consume", "app-1"), stdout=subprocess.PIPE)
    assert [consumer.stdout.readline() for _ in range(2)] == [b"v\n"] * 2
    consumer.terminate()
    assert consumer.wait(WAIT_S) == 0
    wait_until("the consumer has left", lambda: not ask(c, "consumers")["consumers"])
    fails(c, "only 0 of 1 messages", "consume", "app-1", "-n", "1", "--seconds", "0.1")


def check_mistyped_names(c):
    for words in (("queue", "show"), ("queue", "peek"), ("queue", "purge"), ("dead-letters", "list"),
                  ("dead-letters", "replay"), ("dead-letters", "drop"), ("job", "list"), ("trace",), ("route", "explain"),
                  ("queues", "-x"), ("consumers", "-x"), ("--local", "queue", "purge")):
        fails(c, 'queue "app-l" does not exist', *words, "app-l")
    fails(c, "does not exist", "job", "cancel", "app-l", "key")
    fails(c, "has no consumer", "consumer", "remove", "app-1", str(uuid.uuid4()))
    assert [q["name"] for q in ask(c, "queues")["queues"]] == ["app-1"]


def check_job_cancel(c):
    publish_at(c, c.nodes[1], "work", '{"v":1,"ttl_ms":600000,"reply_to":"results"}', "-k", "job-1")
    assert [j["key"] for j in ask(c, "job", "list", "work", schema="jobs")["jobs"]] == ["job-1"]
    assert c.run("job", "cancel", "work", "job-1").stdout == "1 job cancelled\n"


def check_remove(c):
    """queue remove takes one message, whether the message is unacked or ready."""
    def ids():
        return [m["id"] for m in ask(c, "queue", "peek", "picky", schema="queue_peek")["messages"]]

    second, who = c.nodes[1], uuid.uuid4()
    publish_at(c, second, "picky", "x", "-n", "4")
    second.etcdctl("put", f"/q/picky/c/{who}", ";prefetch=1")
    watch = second.watch(f"/q/picky/c/{who}")
    watch.wait("x")
    before = ids()
    fails(c, "confirm with --accept-loss", "queue", "remove", "picky", status=2)
    assert ask(c, "queue", "remove", "picky", before[2], schema="clear")["messages"] == 1
    assert c.run("queue", "remove", "picky", before[0]).stdout == "1 message removed\n"
    wait_until("the delivery is withdrawn", lambda: "DELETE" in watch.lines())
    for gone in (before[0], "1", str(2**64 - 2)):
        assert "has no message" in c.run("queue", "remove", "picky", gone, status=1).stderr
    fails(c, "is not a message id", "queue", "remove", "picky", "0", status=2)
    fails(c, "are not dead letters", "dead-letters", "drop", "picky")
    assert ids() == [before[1], before[3]]


def test_commands(start):
    # A consumer that disconnects without leaving would keep its messages beyond every deadline.
    c = start(SecureCluster(nodes=2, config={"queues": "{policies: [{match: app-1, resume_ms: 600000}]}"}))
    c.authority.openssl("req", "-x509", "-key", "node.key", "-out", "other.pem", "-subj", "/CN=other-ca")
    for check in (check_connection, check_messages, check_mistyped_names, check_job_cancel, check_remove):
        check(c)


def test_doctor(enter):
    """The checks that the incidents do not cover. The second node's clock is five minutes ahead."""
    c = SecureCluster(nodes=2, config={"quota_backend_bytes": "256 KiB"})
    first, second = c.nodes
    second.prefix = ["env", faketime_preload(), "FAKETIME=+300", "FAKETIME_DONT_FAKE_MONOTONIC=1"]
    second.extra["limits"] = "{queue_depth: 1000}"
    c.issue(second, "server.pem", days=3)
    enter(c)
    second.prefix = []
    c.join()
    assert "s ahead of the clock of node n0" in wait_finding(c, "clock_offset")["message"]
    assert wait_finding(c, "config_differs")["message"].startswith("limits.queue_depth is 1000 on this node")
    expiry = c.authority.openssl("x509", "-in", f"{second.dir}/server.pem", "-noout", "-enddate", "-dateopt", "iso_8601")
    end = expiry.removeprefix("notAfter=")[:16]
    wait_finding(c, "certificate_expiry", text=f"tls.cert_file expires on {end} UTC")

    name = "a;b $(reboot)\x1b[2J"
    publish_at(c, second, name, "x")
    assert "purge QUEUE`" in wait_finding(c, "no_consumer", "--seconds", "0")["remedy"]
    assert "\x1b" not in c.run("doctor", "--seconds", "0", status=1).stdout
    fails(c, "\\x1b[2J", "trace", name, "--seconds", "0")
    publish_at(c, second, "\u202e" * 9, "x")
    publish_at(c, second, "größe-注文", "x")
    # Each of the two ideographs occupies two columns.
    top, table = (c.run(*words).stdout.replace("注文", "wide").splitlines() for words in (["top", "-n", "1"], ["queues"]))
    assert len({len(row) for row in top if row.endswith(" 0+0")}) == 1
    assert len({row.index(" 1 ") for row in table if row.startswith(("a;b", "größe"))}) == 1

    first.etcdctl("put", "large", data=b"x" * 215000)
    wait_finding(c, "store_full")
    c.run("--node", "n1", "drain", "--seconds", "0")
    follow_remedy(c, wait_finding(c, "draining"))
    assert "draining" not in [f["check"] for f in findings(c)]
