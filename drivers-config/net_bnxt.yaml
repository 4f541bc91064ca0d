# SPDX-License-Identifier: Apache-2.0
driver: net_bnxt
match: [net_bnxt]
description: Broadcom NetXtreme-C, NetXtreme-E and Stingray
binding: vfio-pci
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 32
wire:
  mtu_max: 9574
offloads:
  checksum: hw
  chains: true
  external_by_va: true
  scatter: false
  tso: true
segments:
  frame_max: 30
  tso_max: 30
  tso_segment_max: 0
  tso_buffer_bytes_max: 65535
redial:
  action: none
devargs: {}
quirks:
  - A frame may use 32 descriptors, and checksum offload or TSO takes one of them. The driver neither reports this limit nor has tx_prepare, and a longer chain blocks the queue. This file stays one below the limit, because the descriptor count is a 5-bit field.
  - The driver pads a short frame by appending to its last buffer, which must have tailroom.
  - With scattered receive or LRO, the driver fills a second receive ring of four times the size, which would take most of a queue's mbufs. Both are therefore off.
  - In DPDK 26.07 the driver gives the device the virtual address of an external buffer. With physical addresses, the node therefore copies large messages.
sources:
  - "the second receive ring: DPDK drivers/net/bnxt/bnxt_rxr.c (bnxt_init_one_rx_ring), bnxt_ring.h (AGG_RING_SIZE_FACTOR)"
  - "rings (16 to 4096) and MTU: DPDK drivers/net/bnxt/bnxt.h"
  - "segments, padding and external buffers: DPDK drivers/net/bnxt/bnxt_txr.c (bnxt_start_xmit), bnxt_txr.h (BNXT_MAX_TSO_SEGS)"
  - "binding and offloads: DPDK doc/guides/nics/bnxt.rst, features/bnxt.ini"
  - "tso_buffer_bytes_max: DPDK drivers/net/bnxt/bnxt_txr.c (bnxt_start_xmit fills a length of 16 bits)"
