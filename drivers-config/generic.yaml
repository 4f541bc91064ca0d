# SPDX-License-Identifier: Apache-2.0
driver: generic
description: any driver that has no file of its own, usually a PCI NIC
remedy: bind the device to a DPDK driver (dpdk-devbind.py --status shows them)
tested: read
tested_note: The port relies on the limits that the device reports.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 32
wire:
  mtu_max: 9600
  set_mtu: true
offloads:
  checksum: hw
  chains: true
  tso: false
redial:
  action: none
quirks:
  - TSO is off, because a driver that mishandles it can send wrong bytes with a correct checksum.
  - The port never enables MBUF_FAST_FREE, because TCP keeps a second reference to each mbuf for retransmission.
