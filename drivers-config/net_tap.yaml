# SPDX-License-Identifier: Apache-2.0
driver: net_tap
match: [net_tap]
description: a tap interface that the port creates, with the kernel as the peer; needs CAP_NET_ADMIN
remedy: the process needs CAP_NET_ADMIN and /dev/net/tun, and no interface may have the name of iface= yet
tested: run
tested_note: The Linux stack as the peer.
rings:
  rx: 512
  tx: 512
queues:
  max: 1
wire:
  mtu_max: 1500
  own_mac: true
offloads:
  checksum: sw
  checksum_trims: true
  chains: true
interrupts:
  rx: true
redial:
  action: none
quirks:
  - The device reports the MAC address of the kernel's end, so the port generates its own address.
  - The driver implements its checksum and segmentation offloads in software, so the port does not use them.
  - In DPDK 24.11, the checksum offload cuts the headers off the transmitted mbuf. If the offload is forced on, the port therefore copies every frame.
  - The driver counts the Ethernet header against the MTU in TSO frames, and therefore refuses full-sized segments.
  - Several queues require a queueing discipline that some kernels lack.
