#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs unmodified etcd client libraries against ringpostd and a real etcd, and compares the results.

    run.py BINARIES [--client NAME]... [--work FOLDER] [--page FILE [--write]] [--prepare] [--verbose]

Each client program runs the cases of cases.py against both servers. A case passes if it succeeds with ringpostd and
gives the same result as with etcd. The queue cases run against ringpostd only. The script also reads ringpostd's
/metrics to check that the cases made every API call that the library offers.

--page compares the results with the client's columns in docs/reference/etcd-compatibility.md, and --write rewrites
those columns. --prepare only downloads and builds the client programs.

A client's dependencies are downloaded into the work folder, in the versions of its lock file. If they are
unavailable, the client is skipped. The exit status is 77 if no client ran.
"""
import argparse
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
import uuid

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "integration" / "etcd")]
import calls
import cases
from gateway_server import Server, free_port, ringpost

FETCH_S, BUILD_S, RUN_S = 600, 900, 150
BEGIN = "<!-- begin clients: test/clients/run.py writes this -->"
END = "<!-- end clients -->"
CALLS_BEGIN = "<!-- begin client calls: test/clients/run.py writes this -->"
CALLS_END = "<!-- end client calls -->"
CALLS = [calls.short(c) for c in calls.calls(HERE.parents[1], calls.ETCD)]
DEBIAN_PYTHON = "/usr/bin/python3"

# Intended differences from etcd 3.4: (case, pattern of etcd's result, pattern of ringpostd's result, reason).
DIFFERS = [("newer", "(?i)unknown method|unimplemented", ".", "etcd 3.4 has no such calls")]


class Skip(Exception):
    """The client cannot run here."""


def command(what, argv, error, seconds, **more):
    """Runs argv and returns its output. On failure, raises `error` with `what` and the command's error lines."""
    try:
        p = subprocess.run(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                           text=True, errors="replace", timeout=seconds, check=False, **more)
        out, status = p.stdout, p.returncode
    except FileNotFoundError:
        raise Skip(f"{argv[0]} is not installed") from None
    except subprocess.TimeoutExpired:
        raise AssertionError(f"{argv[0]} did not finish within {seconds} s") from None
    if status != 0:
        lines = [l.strip() for l in out.splitlines() if l.strip()]
        told = [l for l in lines if re.search(r"\berror\b", l, re.I)][:3] or lines[-2:]
        raise error(f"{what}: {re.sub(r'https?://[^ ]+', '...', ' '.join(told))[:300]}")
    return out


# ---- Clients. Each function prepares a client program and returns its argv, or raises Skip. ----


def etcdctl(_):
    if not shutil.which("etcdctl"):
        raise Skip("etcdctl is not installed")
    return [sys.executable, str(HERE / "etcdctl.py")]


def debian_python(module, program):
    def prepare(_):
        python = DEBIAN_PYTHON if os.path.exists(DEBIAN_PYTHON) else sys.executable
        command(f"Python cannot import {module}", [python, "-c", f"import {module}"], Skip, 60)
        return [python, str(HERE / program)]
    return prepare


def copied(name, work):
    """Copies a client's sources to the work folder, where its build tools may write, and returns the copy."""
    folder = work / name
    folder.mkdir(parents=True, exist_ok=True)
    shutil.copytree(HERE / name, folder, dirs_exist_ok=True)
    return folder


def go_environment(work):
    """Returns an environment in which Go keeps its caches in the work folder."""
    cache = work / "cache"
    return dict(os.environ, GOMODCACHE=str(cache / "go-mod"), GOCACHE=str(cache / "go-build"),
                GOTOOLCHAIN="local", GOFLAGS="-modcacherw", CGO_ENABLED="0")


def go_build(folder, version, work):
    program, env = work / f"{folder.name}-{version}", go_environment(work)
    (folder / "go.mod").write_text("module ringpost/clients\n")  # only marks the module's root
    modfile = f"-modfile=go-{version}.mod"
    command("cannot download the modules", ["go", "mod", "download", modfile], Skip, FETCH_S, cwd=folder, env=env)
    command("the program does not build",
            ["go", "build", "-p", "2", "-mod=readonly", modfile, "-tags", f"clientv3_{version}", "-o", str(program), "."],
            AssertionError, BUILD_S, cwd=folder, env=env)
    return [str(program)]


def go(version):
    """Returns the function that builds one version of the Go client. Each version has a module file and a build tag."""
    return lambda work: go_build(copied("go", work), version, work)


def npm_install(folder, work):
    """Installs the packages of the folder's lock file."""
    if not shutil.which("node"):
        raise Skip("node is not installed")
    command("cannot download the packages",
            ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline",
             "--cache", str(work / "cache" / "npm")], Skip, FETCH_S, cwd=folder)


def node(work):
    folder = copied("node", work)
    npm_install(folder, work)
    return ["node", str(folder / "main.js")]


def complete_lock(folder, known, env):
    """Adds the `source` lines that the committed Cargo.lock omits. They name the registry, which depends on the host."""
    lock = folder / "Cargo.lock"
    pinned = lock.read_text()
    if not known.exists():
        lock.unlink()
        command("cannot download the crates", ["cargo", "generate-lockfile"], Skip, FETCH_S, cwd=folder, env=env)
        known.write_text(re.search(r"^source = .*\n", lock.read_text(), re.M).group())
    lock.write_text(re.sub(r"^(?=checksum = )", known.read_text(), pinned, flags=re.M))
    shutil.copystat(HERE / folder.name / "Cargo.lock", lock)  # keep the timestamp, so that cargo does not rebuild


def cargo_build(name, work):
    """Builds the crate in a client's folder, and returns the folder with the programs. All crates share their builds."""
    folder, cache = copied(name, work), work / "cache" / "cargo"
    cache.mkdir(parents=True, exist_ok=True)
    home = pathlib.Path(os.environ.get("CARGO_HOME") or pathlib.Path.home() / ".cargo")
    for settings in ("config.toml", "config"):
        if (home / settings).exists() and not (cache / settings).exists():
            (cache / settings).symlink_to(home / settings)
    env = dict(os.environ, CARGO_HOME=str(cache), CARGO_TARGET_DIR=str(work / "rust-target"))
    complete_lock(folder, work / "cargo-source", env)
    command("cannot download the crates", ["cargo", "fetch", "--locked"], Skip, FETCH_S, cwd=folder, env=env)
    command("the program does not build", ["cargo", "build", "--locked", "--offline", "--jobs", "2"],
            AssertionError, BUILD_S, cwd=folder, env=env)
    return work / "rust-target" / "debug"


def rust(work):
    if not shutil.which("protoc"):
        raise Skip("protoc is not installed")
    return [str(cargo_build("rust", work) / "ringpost-clients")]


CLIENTS = {
    "etcdctl": etcdctl,
    "go-3.5": go("3.5"),
    "go-3.6": go("3.6"),
    "rust": rust,
    "python-etcd3": debian_python("etcd3", "python_etcd3.py"),
    "python-etcd3gw": debian_python("etcd3gw", "python_etcd3gw.py"),
    "node": node,
}


# ---- servers ----


def etcd():
    if not shutil.which("etcd"):
        raise Skip("etcd is not installed, so the results cannot be compared")
    port, peer = free_port(), free_port()
    return Server("etcd", lambda d: [
        "etcd", "--data-dir", os.path.join(d, "data"), "--listen-client-urls", f"http://127.0.0.1:{port}",
        "--advertise-client-urls", f"http://127.0.0.1:{port}", "--listen-peer-urls", f"http://127.0.0.1:{peer}",
        "--initial-advertise-peer-urls", f"http://127.0.0.1:{peer}",
        "--initial-cluster", f"default=http://127.0.0.1:{peer}", "--log-level", "error"], port)


def ours(binaries):
    """Starts a ringpostd for the cases."""
    # A consumer that resumes may have to start a process, which can take seconds on a busy machine.
    # MemberAdd requires a cluster UUID.
    return ringpost(binaries, "--queues-resume-ms", "3000", "--auth-bcrypt-cost", "4", "--cluster", str(uuid.uuid4()),
                    "--links-listen", str(free_port()))


def ask(argv, server, client, names, verbose):
    """Runs the named cases of one client against one server, and returns {case: {ok, detail}}."""
    errors = None if verbose else subprocess.DEVNULL
    p = subprocess.Popen(argv + [f"127.0.0.1:{server.port}", client] + names, stdin=subprocess.DEVNULL,
                         stdout=subprocess.PIPE, stderr=errors, text=True)
    try:
        out = p.communicate(timeout=RUN_S)[0]
    except subprocess.TimeoutExpired:
        p.kill()
        out = p.communicate()[0]
    got = {}
    for line in out.splitlines():
        try:
            answer = json.loads(line)
            got[answer["case"]] = {"ok": answer["ok"], "detail": answer["detail"]}
        except (ValueError, KeyError, TypeError):
            print(f"{client}: cannot parse the output line: {line}")
    return got


# ---- outcomes ----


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


def run_client(client, args):
    """Runs one client against both servers. Returns {case: (mark, note)}, {call: mark} and the library's version."""
    argv = CLIENTS[client](args.work)
    answers, made = [], {}
    for start, names in ((etcd, [n for n in cases.NAMES if not cases.ours_only(n)]),
                         (lambda: ours(args.binaries), cases.NAMES)):
        server = start()
        try:
            answers.append(ask(argv, server, client, names, args.verbose))
            if server.name == "ringpost":
                made = counted(server.ask("GET", "/metrics")[1].decode())
        finally:
            status = server.stop()
        # Status 16 means that a client has left messages in a queue.
        if server.name == "ringpost" and status not in (0, 16):
            raise AssertionError(f"ringpostd exited with status {status}")
    theirs, mine = answers
    if args.verbose:
        print(json.dumps(mine, indent=1))
    marks = {case: judge(case, theirs.get(case), mine.get(case)) for case in cases.NAMES}
    return marks, judge_calls(client, made), mine.get("version", {}).get("detail", "unknown")


# ---- The tables of the compatibility page ----


def table(text, begin, end):
    """Returns the rows of the table between two markers, and the whole text between them."""
    body = text[text.index(begin) + len(begin):text.index(end)]
    return [[c.strip() for c in l.strip().strip("|").split("|")] for l in body.splitlines() if l.startswith("|")], body


def read_page(text):
    """Parses both tables into {client: (version, {case: (mark, note)}, {call: mark})}."""
    rows, body = table(text, BEGIN, END)
    notes = dict(re.findall(r"^\* (\S+ \S+): (.*)$", body, re.M))
    if len(rows) < 3:
        return {}
    by_call = table(text, CALLS_BEGIN, CALLS_END)[0]
    columns = {}
    for n, client in enumerate(rows[0][2:], 2):
        marks = {row[0].strip("`"): (row[n], "") for row in rows[3:]}
        at = by_call[0].index(client) if by_call and client in by_call[0] else None
        columns[client] = (rows[2][n], {c: (m, notes.get(f"{client} {c}", "")) for c, (m, _) in marks.items()},
                           {row[0].strip("`"): row[at] for row in by_call[2:]} if at else {})
    return columns


def between(text, begin, end, lines):
    head, tail = text[:text.index(begin) + len(begin)], text[text.index(end):]
    return head + "\n" + "\n".join(lines) + "\n\n" + tail


def write_page(path, text, columns):
    order = [c for c in CLIENTS if c in columns]
    lines = ["| case | calls | " + " | ".join(order) + " |", "|---" * (len(order) + 2) + "|",
             "| version | | " + " | ".join(columns[c][0] for c in order) + " |"]
    for case, what in cases.CASES:
        lines.append(f"| `{case}` | {what} | " + " | ".join(
            columns[c][1].get(case, ("not run", ""))[0] for c in order) + " |")
    notes = [f"* {c} {case}: {columns[c][1][case][1]}" for case in cases.NAMES for c in order
             if columns[c][1].get(case, ("", ""))[1]]
    text = between(text, BEGIN, END, lines + ([""] if notes else []) + notes)
    lines = ["| call | " + " | ".join(order) + " |", "|---" * (len(order) + 1) + "|"]
    for call in CALLS:
        lines.append(f"| `{call}` | " + " | ".join(columns[c][2].get(call, "not run") for c in order) + " |")
    path.write_text(between(text, CALLS_BEGIN, CALLS_END, lines))


def compare_page(client, marks, by_call, columns):
    if client not in columns:
        return [f"{client} has no column in the compatibility page"]
    _, old, old_calls = columns[client]
    return [f"the compatibility page has {client} {case}: {old.get(case, ('nothing',))[0]}, but the result is {marks[case][0]}"
            for case in cases.NAMES if old.get(case, ("",))[0] != marks[case][0]] + [
            f"the compatibility page has {client} {call}: {old_calls.get(call, 'nothing')}, but the result is {by_call[call]}"
            for call in CALLS if old_calls.get(call) != by_call[call]]


def main():
    p = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("binaries")
    p.add_argument("--client", action="append", choices=CLIENTS)
    p.add_argument("--work", type=pathlib.Path, default=pathlib.Path(tempfile.gettempdir()) / "ringpost-clients")
    p.add_argument("--page", type=pathlib.Path)
    p.add_argument("--write", action="store_true")
    p.add_argument("--prepare", action="store_true")
    p.add_argument("--verbose", action="store_true")
    args = p.parse_args()
    args.binaries, args.work = os.path.abspath(args.binaries), args.work.resolve()
    if args.prepare:
        for client in args.client or CLIENTS:
            try:
                CLIENTS[client](args.work)
            except Skip as e:
                print(f"skipped: {client}: {e}")
        return 0
    if os.access("/dev/shm", os.W_OK):
        tempfile.tempdir = "/dev/shm"  # etcd syncs every write, which is slow on a disk

    columns = read_page(args.page.read_text()) if args.page else {}
    faults, ran, skipped = [], 0, []
    for client in args.client or CLIENTS:
        start = time.monotonic()
        try:
            marks, by_call, version = run_client(client, args)
        except Skip as e:
            skipped.append(f"{client}: {e}")
            print(f"skipped: {skipped[-1]}")
            columns.setdefault(client, ("not run", {cases.NAMES[0]: ("not run", str(e))}, {}))
            continue
        ran += 1
        found = [f"{client} {case}: {note}" for case, (mark, note) in marks.items() if mark == "FAIL"]
        found += [f"{client}: no case calls {call}, or a case calls it although LIBRARY_HAS_NOT lists it"
                  for call, mark in by_call.items() if mark == "FAIL"]
        if args.write:
            columns[client] = (version, marks, by_call)
        elif args.page:
            found += compare_page(client, marks, by_call, columns)
        faults += found
        count = {m: [v[0] for v in marks.values()].count(m) for m in ("pass", "as etcd", "none", "FAIL")}
        print(f"{client} {version}: {count}, {len(CALLS) - list(by_call.values()).count('none')} of {len(CALLS)} calls, "
              f"{time.monotonic() - start:.1f} s", flush=True)
    for fault in faults:
        print(f"FAIL {fault}")
    if args.write and args.page:
        write_page(args.page, args.page.read_text(), columns)
    if not ran:
        print(f"skipped: {'; '.join(skipped)}")
        return 77
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
