# SPDX-License-Identifier: Apache-2.0
driver: net_gve
match: [net_gve]
description: Google Virtual NIC (Compute Engine)
binding: vfio-pci
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 32
wire:
  mtu_max: 8896
  set_mtu: true
offloads:
  checksum: hw
  chains: true
  tso: false
segments:
  frame_max: 10
  tso_max: 0
  tso_segment_max: 10
redial:
  action: none
devargs: {}
quirks:
  - TSO is off, because the driver sends wrong bytes with a correct checksum for a TSO frame of two buffers.
  - In DPDK 22.11 the driver supports an MTU of at most 1460, so set ports[].mtu to 1460.
  - In DPDK 22.11 the driver supports the GQI queue formats only. Machine types that use the DQO format need a later DPDK.
  - The RSS key and table cannot be set in DPDK 22.11, so shards redirect packets in software.
  - The device computes TCP checksums, but not IPv4 header checksums.
  - The limit of 10 buffers is that of the DQO format. The driver reports no limit, so this file applies it to all formats.
  - Without an IOMMU in the instance, use igb_uio, or vfio-pci in its no-IOMMU mode. The driver does not list uio_pci_generic.
  - The device learns its MTU only from rte_eth_dev_set_mtu().
  - In DPDK 22.11 the driver has no counters, so the metrics ringpost_port_nic_* stay 0, and the watchdog notices only a full transmit ring.
sources:
  - "MTU, queue formats and RSS: DPDK doc/guides/nics/gve.rst"
  - "segments: DPDK drivers/net/gve/base/gve_desc_dqo.h (GVE_TX_MAX_DATA_DESCS)"
  - "binding, rings (the device decides their size) and offloads: DPDK drivers/net/gve/gve_ethdev.c"
