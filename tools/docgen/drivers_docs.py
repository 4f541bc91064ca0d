#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/drivers.md from the driver files: drivers_docs.py FOLDER"""
import pathlib
import sys

import yaml

INTRODUCTION = """# Drivers

<!-- Generated from drivers-config/ by tools/docgen/drivers_docs.py. Do not edit. -->

A port takes its ring sizes, buffer limits and offloads from the file of its DPDK driver in `drivers-config/`.
A device without a file of its own gets the file `generic`.
**Read your driver's file before you use a NIC**, because the file also lists the driver's quirks and the source of each value.

**No driver has been run on a physical NIC.**
"Run" means that the project's tests move traffic through the driver, on an emulated or virtual device.
"Modelled" means that the tests use the driver's file on a virtual device that imitates some traits of the driver.
The [table of traits](../../test/harness/model_nic.py) names them.
The code of a modelled driver has never run with Ringpost.
"Only read" means that the values come from documentation and source code.
A port uses the listed offloads if its device has them.
A device or an older DPDK can have lower limits, such as an MTU of 1460 for `net_gve` in DPDK 22.11.
"""


def table(head, rows):
    print("| " + " | ".join(head) + " |\n|" + "---|" * len(head))
    for row in rows:
        print("| " + " | ".join(map(str, row)) + " |")


def row(path, d):
    offloads = [name for name, key, on in (("checksums", "checksum", "hw"), ("TSO", "tso", "true"), ("LRO", "lro", "true"))
                if d["offloads"].get(key) == on]
    if "LRO" in offloads and "lro_bytes_max" in d["offloads"]:
        offloads[-1] = "LRO with `lro: on`"
    return (f"[{d['driver']}](../../drivers-config/{path.name})", d["description"],
            d.get("queues", {}).get("max", "as reported"), d["wire"].get("mtu_max", "as reported"),
            ", ".join(offloads) or "none", {"run": "run", "modelled": "modelled", "read": "only read"}[d["tested"]])


def main():
    # BaseLoader keeps each value as it is written, like the daemon's reader.
    drivers = [(path, yaml.load(path.read_text(), yaml.BaseLoader))
               for path in sorted(pathlib.Path(sys.argv[1]).glob("*.yaml")) if path.name != "schema.yaml"]
    nics = [(path, d) for path, d in drivers if "binding" in d or d["driver"] == "generic"]
    head = ["driver", "devices", "most queue pairs", "largest MTU", "offloads", "evidence"]
    print(INTRODUCTION + "\n## NICs\n")
    table([*head, "binding"], [(*row(path, d), d.get("binding", "-")) for path, d in nics])
    print("\n## Virtual devices\n")
    table(head, [row(*driver) for driver in drivers if driver not in nics])


main()
