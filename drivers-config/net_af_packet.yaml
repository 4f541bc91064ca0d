# SPDX-License-Identifier: Apache-2.0
driver: net_af_packet
match: [net_af_packet]
description: any kernel interface, through a memory-mapped packet socket; needs CAP_NET_ADMIN and CAP_NET_RAW
remedy: the interface of iface= must exist and be up, and the process needs CAP_NET_ADMIN and CAP_NET_RAW
tested: run
tested_note: A veth pair, with the Linux stack as the peer.
rings:
  rx: 512
  tx: 512
queues:
  max: 1
  devarg: qpairs
wire:
  mtu_max: 1500
offloads:
  checksum: sw
  chains: true
redial:
  action: none
devargs:
  blocksz: 4096
  framesz: 2048
  framecnt: 512
quirks:
  - The driver has no checksum offload.
  - Frames from a local peer can have incomplete checksums, so turn off its transmit checksum offload (ethtool -K <peer> tx off).
  - Give the interface no kernel address, or the kernel will also respond to the traffic.
  - The largest frame is 1518 bytes.
