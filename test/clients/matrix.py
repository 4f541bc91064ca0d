# SPDX-License-Identifier: Apache-2.0
"""Runs an etcd client library against ringpostd and a real etcd, and keeps the tables of etcd-libraries.md.

Each client program runs the cases of cases.py against both servers. A case passes if it succeeds with ringpostd and
gives the same result as with etcd. The queue cases run against ringpostd only. ringpostd's /metrics show whether the
cases made every API call that the library offers.

`ninja clients-page` runs this module, which then rewrites the page.
"""
import collections
import concurrent.futures
import functools
import json
import re
import sys
import uuid

from clients import calls, cases
from clients.programs import HERE, available, debian_python
from harness import build, toolchains
from harness.common import need, run
from harness.ports import free_port
from harness.standalone import Etcd, Ringpostd

RUN_S = 400
PAGE = build.ROOT / "test/clients/etcd-libraries.md"
BEGIN, END = "<!-- begin clients: ninja clients-page writes this -->", "<!-- end clients -->"
CALLS_BEGIN, CALLS_END = "<!-- begin client calls: ninja clients-page writes this -->", "<!-- end client calls -->"
CALLS = [calls.short(c) for c in calls.calls(build.ROOT, calls.ETCD)]
# Intended differences from etcd 3.4: (case, pattern of etcd's result, pattern of ringpostd's result, reason).
DIFFERS = [("newer", "(?i)unknown method|unimplemented", ".", "etcd 3.4 has no such calls")]

# A library's results: its version, {case: (mark, note)} and {call: mark}.
Column = collections.namedtuple("Column", "version marks calls")


def etcdctl():
    need("etcdctl")
    return [sys.executable, HERE / "etcdctl.py"]


def go_3_5():
    # No other program has this version's dependencies.
    flags = [toolchains.unoptimized(f"{host}/...") for host in ("google.golang.org", "go.etcd.io", "go.uber.org")]
    return [toolchains.go_build(HERE / "go", "-tags=clientv3_3.5", *flags, name="clientv3-3.5", modfile="go-3.5.mod")]


def rust():
    need("protoc")
    return [toolchains.cargo_build(HERE / "rust", "ringpost-clients")]


# Each function prepares a client program, and returns its command.
CLIENTS = {
    "etcdctl": etcdctl,
    "go-3.5": go_3_5,
    "go-3.6": lambda: [toolchains.go_build(HERE / "go")],
    "rust": rust,
    "python-etcd3": lambda: debian_python("etcd3", "python_etcd3.py"),
    "python-etcd3gw": lambda: debian_python("etcd3gw", "python_etcd3gw.py"),
    "node": lambda: ["node", toolchains.npm_install(HERE / "node") / "main.js"],
}


def ask(command, server, client, names):
    """Runs the named cases of one client against one server, and returns {case: {ok, detail}}."""
    result = run(*command, server.client, client, *names, status=None, timeout=RUN_S)
    print(f"--- errors with {server}\n{result.stderr[-3000:]}")
    answers = [json.loads(line) for line in result.stdout.splitlines()]
    return {answer["case"]: {"ok": answer["ok"], "detail": answer["detail"]} for answer in answers}


def judge(case, theirs, ours_):
    """Compares a case's results with etcd and with ringpostd, and returns (mark, note).

    The mark is "pass", "as etcd" (both fail alike), "none" (the library lacks the feature) or "FAIL".
    """
    if ours_ is None:
        return "FAIL", "the program reported no result"
    if cases.ours_only(case):
        if ours_["ok"] is None:
            return "none", ours_["detail"]
        return ("pass", "") if ours_["ok"] else ("FAIL", ours_["detail"])
    if theirs is None:
        return "FAIL", "the program reported no result with etcd"
    if ours_["ok"] is None and theirs["ok"] is None:
        return "none", ours_["detail"]
    if ours_ == theirs:
        return ("pass", "") if ours_["ok"] else ("as etcd", f"fails with both: {ours_['detail']}")
    if ours_["ok"] and theirs["ok"] is False:
        return "pass", "fails with etcd 3.4"
    for where, left, right, why in DIFFERS:
        if where == case and re.search(left, str(theirs["detail"])) and re.search(right, str(ours_["detail"])):
            return "pass", why
    return "FAIL", f"etcd: {theirs['ok']} {theirs['detail']}; ringpostd: {ours_['ok']} {ours_['detail']}"


def counted(text):
    """Returns {call: "pass" or "refused"} for the calls that a server received, given the text of its /metrics."""
    out = {}
    for name, labels in re.findall(r"^grpc_server_(started|msg_sent)_total\{(.*)\} [1-9]", text, re.M):
        of = dict(re.findall(r'(\w+)="([^"]*)"', labels))
        call = calls.short(f"{of['grpc_service']}/{of['grpc_method']}")
        if call in CALLS and (name == "msg_sent" or call not in out):
            out[call] = "pass" if name == "msg_sent" else "refused"
    return out


def judge_calls(client, made):
    """Returns {call: mark}. The mark is "FAIL" if the calls made disagree with cases.LIBRARY_HAS_NOT."""
    out = {}
    for call in CALLS:
        has = cases.library_has(client, call)
        out[call] = made.get(call, "FAIL" if has else "none") if has or call not in made else "FAIL"
    return out


def run_client(client):
    """Runs one client against both servers, and returns its Column."""
    command = CLIENTS[client]()
    # A consumer that resumes may have to start a process, which can take seconds on a busy machine.
    # MemberAdd requires a cluster UUID.
    ringpostd = Ringpostd("--queues-resume-ms", 5000, "--auth-bcrypt-cost", 4, "--cluster", uuid.uuid4(),
                          "--links-listen", free_port(), "--nats-listen=")
    with Etcd("--bcrypt-cost", 4) as etcd, ringpostd, concurrent.futures.ThreadPoolExecutor() as pool:
        with_etcd = pool.submit(ask, command, etcd, client, [name for name in cases.NAMES if not cases.ours_only(name)])
        ours, theirs = ask(command, ringpostd, client, cases.NAMES), with_etcd.result()
        made = counted(ringpostd.ask("GET", "/metrics?all")[1].decode())
    marks = {case: judge(case, theirs.get(case), ours.get(case)) for case in cases.NAMES}
    return Column(ours.get("version", {}).get("detail", "unknown"), marks, judge_calls(client, made))


def faults(column):
    """Describes each failed case and call."""
    found = [f"{case}: {note}" for case, (mark, note) in column.marks.items() if mark == "FAIL"]
    return found + [f"no case calls {call}, or a case calls it although LIBRARY_HAS_NOT lists it"
                    for call, mark in column.calls.items() if mark == "FAIL"]


def table(text, begin, end):
    """Returns the rows of the table between two markers, and the whole text between them."""
    body = text[text.index(begin) + len(begin):text.index(end)]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in body.splitlines() if line.startswith("|")], body


def read_page(text):
    """Parses both tables into {client: Column}."""
    rows, body = table(text, BEGIN, END)
    call_rows = table(text, CALLS_BEGIN, CALLS_END)[0]
    notes = dict(re.findall(r"^\* (\S+ \S+): (.*)$", body, re.M))
    columns = {}
    for n, client in enumerate(rows[0][2:], 2):
        marks = {row[0].strip("`"): row[n] for row in rows[3:]}
        columns[client] = Column(rows[2][n], {case: (mark, notes.get(f"{client} {case}", "")) for case, mark in marks.items()},
                                 {row[0].strip("`"): row[call_rows[0].index(client)] for row in call_rows[2:]})
    return columns


def between(text, begin, end, lines):
    head, tail = text[:text.index(begin) + len(begin)], text[text.index(end):]
    return head + "\n" + "\n".join(lines) + "\n\n" + tail


def write_page(text, columns):
    """Returns the text of a page with new tables."""
    def row(*cells):
        return "| " + " | ".join(cells) + " |"

    lines = [row("case", "calls", *columns), "|---" * (len(columns) + 2) + "|",
             "| version | " + row(*(column.version for column in columns.values()))]
    lines += [row(f"`{case}`", what, *(column.marks[case][0] for column in columns.values())) for case, what in cases.CASES]
    notes = [f"* {client} {case}: {column.marks[case][1]}"
             for case in cases.NAMES for client, column in columns.items() if column.marks[case][1]]
    text = between(text, BEGIN, END, lines + ([""] if notes else []) + notes)
    lines = [row("call", *columns), "|---" * (len(columns) + 1) + "|"]
    lines += [row(f"`{call}`", *(column.calls[call] for column in columns.values())) for call in CALLS]
    return between(text, CALLS_BEGIN, CALLS_END, lines)


def compare_page(column, on_page):
    """Describes each mark that differs from the one on the page."""
    def marks(c):
        return {**{case: mark for case, (mark, _) in c.marks.items()}, **c.calls}

    old = marks(on_page)
    return [f"the compatibility page has {old.get(name, 'nothing')} for {name}, but the result is {mark}"
            for name, mark in marks(column).items() if old.get(name) != mark]


def not_run():
    return Column("not run", dict.fromkeys(cases.NAMES, ("not run", "")), dict.fromkeys(CALLS, "not run"))


def update_page():
    """Rewrites the columns of the clients that can run on this host, and returns their faults."""
    text = PAGE.read_text()
    results = available({client: functools.partial(run_client, client) for client in CLIENTS})
    columns = {**{client: not_run() for client in CLIENTS}, **read_page(text), **results}
    PAGE.write_text(write_page(text, columns))
    return [f"{client} {fault}" for client, column in results.items() for fault in faults(column)]


if __name__ == "__main__":
    sys.exit("\n".join(update_page()) or 0)
