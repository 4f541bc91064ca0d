# SPDX-License-Identifier: Apache-2.0
driver: net_ice
match: [net_ice]
description: Intel Ethernet 800 series (E810, E82x), physical functions
binding: vfio-pci
remedy: check that the DDP package /lib/firmware/intel/ice/ddp/ice.pkg is installed
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 32
wire:
  mtu_max: 9600
offloads:
  checksum: hw
  chains: true
  tso: true
segments:
  frame_max: 8
  tso_max: 0
  tso_segment_max: 7
  tso_buffer_bytes_max: 65535
redial:
  action: none
devargs: {}
quirks:
  - The NIC reads at most 8 buffers for one frame on the wire, also within a TSO frame, where the header counts as one. The driver's tx_prepare does not check the TSO case.
  - The driver needs the DDP package /lib/firmware/intel/ice/ddp/ice.pkg. The device argument safe-mode-support=1 starts the NIC without the package, but also without RSS and checksum offload.
  - The NIC treats a TSO segment size below 64 bytes as malicious, and tx_prepare refuses such a frame.
  - The driver has no multicast address list in DPDK 22.11, so IPv6 neighbour discovery needs all-multicast mode.
  - The driver splits a buffer of more than 16 KiB, which can add a descriptor to a segment. This file therefore stays one buffer below the limit of a segment.
sources:
  - "rings (64 to 4096, in steps of 32): DPDK drivers/net/ice/ice_rxtx.h"
  - "frame_max and TSO segment size: DPDK drivers/net/ice/ice_rxtx.c (ice_prep_pkts)"
  - "tso_segment_max: Linux drivers/net/ethernet/intel/ice/ice_txrx.c (__ice_chk_linearize)"
  - "MTU: DPDK drivers/net/ice/ice_ethdev.h (ICE_FRAME_SIZE_MAX)"
  - "binding, DDP package and offloads: DPDK doc/guides/nics/ice.rst, features/ice.ini"
  - "tso_buffer_bytes_max: DPDK drivers/net/ice/ice_rxtx.c (ice_xmit_pkts splits a larger buffer)"
