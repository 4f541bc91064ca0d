# SPDX-License-Identifier: Apache-2.0
driver: net_ixgbe
match: [net_ixgbe, net_ixgbe_vf]
description: Intel 82598, 82599, X520, X540 and X550, physical and virtual functions
binding: vfio-pci
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 16
wire:
  mtu_max: 9600
offloads:
  checksum: hw
  chains: true
  tso: true
segments:
  frame_max: 40
  tso_max: 40
  tso_segment_max: 0
redial:
  action: none
devargs: {}
quirks:
  - The driver does not mark merged frames, so the port could not tell them from frames with a wrong checksum. LRO is therefore off.
  - A frame may have 40 buffers minus the write-back threshold, with or without TSO. The default threshold is 0.
  - RSS spreads flows over at most 16 queues on the 82599 and X540.
  - A virtual function gets a reset event when its physical function goes down or up.
sources:
  - "rings (64 to 4096): DPDK drivers/net/ixgbe/ixgbe_rxtx.h"
  - "segments: DPDK drivers/net/ixgbe/ixgbe_rxtx.c (ixgbe_prep_pkts)"
  - "queues: Linux drivers/net/ethernet/intel/ixgbe/ixgbe.h (IXGBE_MAX_RSS_INDICES)"
  - "MTU and reset: DPDK drivers/net/ixgbe/ixgbe_ethdev.c"
  - "binding and offloads: DPDK doc/guides/nics/ixgbe.rst, features/ixgbe.ini"
