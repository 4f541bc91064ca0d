#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Runs tools/qualify-nic between an emulated NIC (host A) and a pcap port on the host (host B), and prints the report.

usage: qualify.py APP_DIR virtio-net-pci|e1000|e1000e|vmxnet3 [OPTION...]
"""
import os
import pathlib
import subprocess
import sys
import tempfile

from rig import Guest, Nic, enter

TOOL = pathlib.Path(__file__).resolve().parents[2] / "tools/qualify-nic"


def main():
    apps, model, *options = sys.argv[1:]
    enter()
    common = ["--programs", os.path.abspath(apps), "--idle", "adaptive", "--queues", "2", "--seconds", "2",
              "--timeout", "180", *options]
    with tempfile.TemporaryDirectory(prefix="ringpost-nic-") as work:
        guest = Guest(work)
        try:
            guest.boot([Nic(model, 2 if model == "virtio-net-pci" else 1)])
            guest.hide_unused_drivers()
            guest.bind(0)
            guest.run(f"""TMPDIR=/run setsid -f {TOOL} --listen {guest.ip} --device {guest.address(0)} \\
                              --ipv4 10.91.0.11/24 {' '.join(common)} >qualify.log 2>&1 3>&- 4>&- 5>&-""")
            status = subprocess.run([TOOL, "--connect", guest.ip, "--device", "net_pcap0,iface=vb", "--hugepages", "off",
                                     "--ipv4", "10.91.0.12/24", "--output", f"{work}/report.md", *common],
                                    check=False).returncode
            report = pathlib.Path(work, "report.md").read_text(encoding="utf-8")
            print(report)
            assert status == 0, guest.run("tail qualify.log") + guest.console()
            assert not guest.dma_faults(), guest.dma_faults()
        finally:
            guest.stop()


main()
