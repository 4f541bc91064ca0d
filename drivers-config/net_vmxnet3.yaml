# SPDX-License-Identifier: Apache-2.0
driver: net_vmxnet3
match: [net_vmxnet3]
description: VMware's paravirtual NIC
binding: vfio-pci
tested: run
tested_note: QEMU's vmxnet3 model, with an IOMMU and vfio-pci; not on ESXi.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 8
  power_of_two: true
wire:
  mtu_max: 9190
offloads:
  checksum: hw
  chains: true
  tso: true
  lro: true
segments:
  frame_max: 16
  tso_max: 255
  tso_segment_max: 0
  tso_buffer_bytes_max: 16383
redial:
  action: none
devargs: {}
quirks:
  - The MTU limit is 9000 before device version 6.
  - The number of receive queues must be a power of two before device version 6, so the port rounds the number down.
  - The driver has no multicast address list, so IPv6 neighbour discovery needs all-multicast mode.
  - The device computes TCP checksums, but not IPv4 header checksums.
  - At each start the driver sends two commands before it sets the address of its shared area. Under QEMU with an IOMMU, the kernel then logs two harmless DMA read faults at address 0.
sources:
  - "rings (receive 128 to 4096, transmit 512 to 4096), queues and tso_max: DPDK drivers/net/vmxnet3/vmxnet3_ethdev.c"
  - "frame_max and MTU: DPDK drivers/net/vmxnet3/base/vmxnet3_defs.h"
  - "binding, multicast and offloads: DPDK doc/guides/nics/vmxnet3.rst, features/vmxnet3.ini"
  - "tso_buffer_bytes_max: DPDK drivers/net/vmxnet3/vmxnet3_rxtx.c (vmxnet3_xmit_pkts fills a length of 14 bits)"
