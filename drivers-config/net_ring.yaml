# SPDX-License-Identifier: Apache-2.0
driver: net_ring
match: [net_ring]
description: rings inside one process; joins two stacks back to back
tested: run
tested_note: Two ports in one process.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 16
wire:
  mtu_max: 1500
  isolated: true
  own_mac: true
offloads:
  checksum: sw
  chains: true
redial:
  action: none
quirks:
  - The driver passes mbufs by reference, so the receiver gets chains and shared data that it must not modify.
  - A device without arguments (net_ring0) is a loopback.
