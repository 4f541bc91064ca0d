# SPDX-License-Identifier: Apache-2.0
driver: net_virtio
match: [net_virtio]
description: virtio-net PCI devices of KVM and other hypervisors
binding: vfio-pci
tested: run
tested_note: QEMU's virtio-net-pci model, with an IOMMU and vfio-pci.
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
  lro: true
segments:
  frame_max: 0
  tso_max: 0
  tso_segment_max: 0
  tso_buffer_bytes_max: 65535
redial:
  action: none
devargs: {}
quirks:
  - The hypervisor decides the ring sizes. QEMU's default is 256 descriptors.
  - The hypervisor decides which offloads, how many queues and whether RSS are available (QEMU's mq=on and rss=on).
  - Behind an emulated IOMMU the device needs QEMU's iommu_platform=on and disable-legacy=on.
sources:
  - "binding, rings, RSS and offloads: DPDK doc/guides/nics/virtio.rst, features/virtio.ini"
  - "MTU: DPDK drivers/net/virtio/virtio_ethdev.h (VIRTIO_MAX_RX_PKTLEN)"
  - "tso_buffer_bytes_max: DPDK drivers/net/virtio/virtio_ring.h (vring_desc has a length of 32 bits)"
