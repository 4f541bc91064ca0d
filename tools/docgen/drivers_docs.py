#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/drivers.md from the driver files: drivers_docs.py FOLDER"""
import pathlib
import sys

import yaml

INTRODUCTION = """# Drivers

<!-- Generated from drivers-config/ by tools/docgen/drivers_docs.py. Do not edit. -->

A port takes its ring sizes, buffer limits and offloads from the file of its DPDK driver in `drivers-config/`.
The file is selected by the driver name that the device reports.
A device without a file of its own gets the file `generic`.

**No driver has been run on a physical NIC.** "Run" means that the project's tests move traffic through the driver,
on an emulated or virtual device. "Only read" means that the values come from documentation and source code, and
that the driver was never started.
"""


def table(head, rows):
    print("| " + " | ".join(head) + " |\n|" + "---|" * len(head))
    for row in rows:
        print("| " + " | ".join(map(str, row)) + " |")


def link(d):
    return f"[{d['driver']}](#{d['driver']})"


def details(d):
    segments, offloads = d.get("segments", {}), d["offloads"]
    limits = [segments.get(key) or "as the device reports" for key in ("frame_max", "tso_max", "tso_segment_max")]
    print(f"\n## {d['driver']}\n\n{d['description'][0].upper()}{d['description'][1:]}.\n")
    table(["setting", "value"], [row for row in [
        ("driver names", ", ".join(f"`{name}`" for name in d.get("match", ())) or "any other"),
        d.get("binding") and ("binding", "its own kernel driver" if d["binding"] == "kernel" else d["binding"]),
        ("device arguments", ", ".join(f"`{k}={v}`" for k, v in d.get("devargs", {}).items()) or "none"),
        ("receive and transmit descriptors", f"{d['rings']['rx']}, {d['rings']['tx']}"),
        ("most queue pairs", d.get("queues", {}).get("max", "as the device reports")),
        ("largest MTU", d["wire"].get("mtu_max", "as the device reports")),
        ("checksums", "by the device, if it can" if offloads["checksum"] == "hw" else "in software"),
        ("TSO", "by the device, if it can" if offloads.get("tso") == "true" else "off"),
        ("LRO", "by the device, if it can" if offloads.get("lro") == "true" else "off"),
        ("buffers in a frame", limits[0] if offloads["chains"] == "true" else 1),
        offloads.get("tso") == "true" and ("buffers in a TSO frame", limits[1]),
        offloads.get("tso") == "true" and ("buffers in one segment of a TSO frame", limits[2]),
    ] if row])
    for title, key in (("Quirks", "quirks"), ("Sources", "sources")):
        if d.get(key):
            print(f"\n{title}:\n\n" + "\n".join("* " + line.replace("<", "\\<") for line in d[key]))


def load(path):
    """Keeps each value as it is written, like the daemon's reader. A limit of 0 becomes None."""
    d = yaml.load(path.read_text(), yaml.BaseLoader)
    d["segments"] = {key: int(value) or None for key, value in d.get("segments", {}).items()}
    return d


def main():
    files = [path for path in pathlib.Path(sys.argv[1]).glob("*.yaml") if path.name != "schema.yaml"]
    drivers = sorted(map(load, files), key=lambda d: ("binding" not in d, d["driver"]))
    print(INTRODUCTION)
    table(["driver", "kind", "tested", "note"],
          [(link(d), "NIC" if "binding" in d else "any" if d["driver"] == "generic" else "virtual",
            {"run": "run", "read": "only read"}[d["tested"]], d.get("tested_note", "")) for d in drivers])
    for d in drivers:
        details(d)


main()
