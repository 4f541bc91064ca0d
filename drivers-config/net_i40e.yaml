# SPDX-License-Identifier: Apache-2.0
driver: net_i40e
match: [net_i40e]
description: Intel Ethernet 700 series (X710, XL710, XXV710, X722), physical functions
binding: vfio-pci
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
  tso_max: 255
  tso_segment_max: 7
  tso_buffer_bytes_max: 65535
redial:
  action: none
devargs: {}
quirks:
  - The NIC reads at most 8 buffers for one frame on the wire, also within a TSO frame, where the header counts as one. The driver's tx_prepare does not check the TSO case.
  - The NIC treats a TSO segment size below 256 bytes as malicious, and tx_prepare refuses such a frame.
  - The NIC's firmware should match the DPDK release; the DPDK guide lists the tested pairs.
  - The driver has no multicast address list in DPDK 22.11, so IPv6 neighbour discovery needs all-multicast mode.
  - The driver splits a buffer of more than 16 KiB, which can add a descriptor to a segment. This file therefore stays one buffer below the limit of a segment.
sources:
  - "rings (64 to 4096, in steps of 32), frame_max, tso_max and TSO segment size: DPDK drivers/net/i40e/i40e_rxtx.h"
  - "tso_segment_max: Linux drivers/net/ethernet/intel/i40e/i40e_txrx.c (__i40e_chk_linearize)"
  - "MTU: DPDK drivers/net/i40e/i40e_ethdev.h (I40E_FRAME_SIZE_MAX)"
  - "binding, firmware and offloads: DPDK doc/guides/nics/i40e.rst, features/i40e.ini"
  - "tso_buffer_bytes_max: DPDK drivers/net/i40e/i40e_rxtx.c (i40e_xmit_pkts splits a larger buffer)"
