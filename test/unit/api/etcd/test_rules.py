# SPDX-License-Identifier: Apache-2.0
"""Checks the tables of calls and of errors in test/rules/etcd.md against the sources and the tests."""
import functools
import re

import pytest

from clients.calls import BESIDES, ETCD, calls, short
from harness.build import ROOT

pytestmark = pytest.mark.core

# Texts that are no answer to a call, or of this server alone.
NOT_ERRORS = ("etcdserver: the password cannot be hashed", "etcdserver: hashedPassword is not the base64 of a bcrypt hash",
              "etcdserver: no key to sign a token with", "etcdserver: unknown downgrade action",
              "etcdserver: not ready: the first sync with the peers is not done", "etcdserver: unknown error")


def rows_of(page, table):
    text = (ROOT / page).read_text()
    lines = text[text.index(f"<!-- begin {table}"):text.index(f"<!-- end {table}")].splitlines()
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines if line.startswith("| ")][1:]


@functools.cache
def source(path):
    """Returns a file's text, with its string constants joined where C joins them."""
    return re.sub(r'"\s*\n\s*"', "", path.read_text(errors="replace")).replace('\\"', '"')


def files_of(cell):
    """Yields the files of a cell such as "unit/api/etcd/kv, txn; integration/etcd/test_tls.py: test_reload"."""
    for part in cell.split("; "):
        folder, _, names = part.partition(":")[0].rpartition("/")
        for name in names.split(", "):
            yield ROOT / "test" / folder / (name if name.endswith(".py") else f"{name}_test.c")


def rig_headers():
    return "".join(source(path) for path in sorted((ROOT / "test/unit/api").rglob("*rig.h")))


def paths(text, prefixes):
    """Returns the calls that a text names, whole, or as PREFIX("Method")."""
    out = set(re.findall(r'"(/[\w.]+/\w+)"', text))
    for prefix, service in prefixes.items():
        out |= {f"{service}{method}" for method in re.findall(rf'\b{prefix}\("(\w+)"\)', text)}
    return out


def prefixes_of(text):
    return dict(re.findall(r'#define (\w+)\(name\) "(/[\w.]+/)" name', text))


def helpers(headers):
    """Returns {name: calls} for the headers' macros and functions."""
    prefixes, out = prefixes_of(headers), {}
    for name, path in re.findall(r'#define (\w+) "(/[\w.]+/\w+)"', headers):
        out[name] = {path}
    functions = re.findall(r"^static inline [^;{}]*?\b(\w+)\([^;{}]*?\)\n\{\n(.*?)^\}", headers, re.M | re.S)
    for _ in range(3):  # A function may call an earlier or a later one.
        for name, body in functions:
            words = set(re.findall(r"\w+", body))
            used = {c for n, found in out.items() if n in words for c in found}
            out[name] = out.get(name, set()) | paths(body, prefixes) | used
    return {name: found for name, found in out.items() if found}


def named(text, headers, known):
    """Returns the calls that a test names. A function of the headers has the rig as its first argument."""
    out = paths(text, {**prefixes_of(headers), **prefixes_of(text)})
    for name, found in known.items():
        if re.search(rf"\b{name}\b" if name.isupper() else rf"\b{name}\(r\b", text):
            out |= found
    return out


def test_calls():
    """Each call of the .proto files has a row. Each test of a row names the call, directly or through the rig's headers."""
    wanted = {short(call): call for call in calls(ROOT, ETCD + BESIDES)}
    rows = rows_of("test/rules/etcd.md", "calls")
    assert {name for name, _ in rows} == set(wanted)
    assert len(rows) >= 50
    headers = rig_headers()
    known = helpers(headers)
    named_in = functools.cache(lambda path: named(source(path), headers, known))
    for name, cell in rows:
        for path in files_of(cell):
            assert wanted[name] in named_in(path), path


def test_calls_of_the_client_matrix():
    rows = rows_of("test/clients/etcd-libraries.md", "client calls")
    assert [row[0].strip("`") for row in rows] == [short(call) for call in calls(ROOT, ETCD)]


def expects(test, text, headers):
    """Returns whether a test has an error's text with the format filled in, or the rig's macro for that text."""
    pattern = re.sub(r"%(s|zu)", ".+", re.escape(text))
    macro = re.search(rf'#define (\w+) "[^"]*{pattern}"', headers)
    return re.search(pattern, test) or (macro and re.search(rf"\b{macro[1]}\b", test))


def test_errors():
    """Each text is in lib and in the tests of its row, or the row says why not. Each etcd error in lib has a row."""
    rows = [(text.strip("`"), cell) for _, text, cell in rows_of("test/rules/etcd.md", "errors")]
    assert len(rows) >= 60
    lib = "\n".join(source(path) for path in (ROOT / "lib").rglob("*.[ch]"))
    headers = rig_headers()
    faults = []
    for text, cell in rows:
        if cell.startswith("none: "):
            if f'"{text}"' in lib:
                faults.append(f"{text}: lib has the text, although the table says that the error does not arise")
            continue
        tail = text.removeprefix("etcdserver: ")
        if not re.search(re.sub(r"%(s|zu)", r"%[.*0-9]*\1", re.escape(tail)) + '[": ]', lib):
            faults.append(f"{text}: lib does not have the text")
        faults += [f"{text}: {path} does not expect the text" for path in files_of(cell)
                   if not expects(source(path), tail, headers)]
    assert not faults
    assert set(re.findall(r'"(etcdserver: [^"%]+)"', lib)) <= {text for text, _ in rows} | set(NOT_ERRORS)
