# SPDX-License-Identifier: Apache-2.0
driver: net_igb
match: [net_e1000_igb, net_e1000_igb_vf]
description: Intel 82575, 82576, 82580, I210, I211 and I350, physical and virtual functions
binding: vfio-pci
tested: read
tested_note: The values were read from DPDK 22.11; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 8
wire:
  mtu_max: 9198
offloads:
  checksum: hw
  chains: true
  tso: true
segments:
  frame_max: 255
  tso_max: 255
  tso_segment_max: 0
  tso_buffer_bytes_max: 32768
redial:
  action: none
devargs: {}
quirks:
  - The NICs have 2 to 16 queue pairs, depending on the model, and RSS uses at most 8.
  - The driver reports a frame limit of 16383 bytes, which is the width of a register. This file uses the lower limit of the Linux driver.
sources:
  - "rings (32 to 4096) and segments: DPDK drivers/net/e1000/e1000_ethdev.h"
  - "queues: DPDK drivers/net/e1000/igb_ethdev.c (eth_igb_infos_get); Linux drivers/net/ethernet/intel/igb/igb.h (IGB_MAX_RX_QUEUES)"
  - "MTU: Linux drivers/net/ethernet/intel/igb/igb_main.c (MAX_STD_JUMBO_FRAME_SIZE)"
  - "binding and offloads: DPDK doc/guides/nics/igb.rst, features/igb.ini"
  - "tso_buffer_bytes_max: Linux drivers/net/ethernet/intel/igb/igb.h (IGB_MAX_DATA_PER_TXD)"
