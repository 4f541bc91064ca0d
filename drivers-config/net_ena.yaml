# SPDX-License-Identifier: Apache-2.0
driver: net_ena
match: [net_ena]
description: Amazon Elastic Network Adapter (EC2)
binding: vfio-pci
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 32
wire:
  mtu_max: 9216
  set_mtu: true
offloads:
  checksum: hw
  chains: true
  tso: false
segments:
  frame_max: 0
  tso_max: 0
  tso_segment_max: 0
redial:
  action: none
devargs: {}
quirks:
  - Most instance types have no IOMMU. Use igb_uio with wc_activate=1 there, or vfio-pci in its no-IOMMU mode.
  - uio_pci_generic delivers none of this NIC's interrupts. That driver works only with a later DPDK, such as 24.11, and the device argument control_path_poll_interval=1000.
  - The device learns its MTU only from rte_eth_dev_set_mtu().
  - Low-latency queues need write combining, which the mainline vfio-pci driver lacks. The DPDK guide refers to Amazon's patch.
  - The device answers administrative commands through an interrupt, so interrupt callbacks must run while the device starts.
  - The device reports its own limit of at most 17 buffers in a frame, and tx_prepare may refuse a frame that reaches the limit.
  - The driver offers TSO for IPv4 only, and only on some devices, so this file leaves TSO off.
  - The driver has no multicast filter and no all-multicast mode.
  - The driver asks for recovery with a reset event.
sources:
  - "rings and segments: DPDK drivers/net/ena/ena_ethdev.h (ENA_DEFAULT_RING_SIZE, ENA_PKT_MAX_BUFS)"
  - "TSO, reset and MTU (reported by the device): DPDK drivers/net/ena/ena_ethdev.c"
  - "binding, write combining and offloads: DPDK doc/guides/nics/ena.rst, features/ena.ini"
  - "control_path_poll_interval: doc/guides/nics/ena.rst of DPDK 24.11"
