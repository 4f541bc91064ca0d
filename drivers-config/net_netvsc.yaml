# SPDX-License-Identifier: Apache-2.0
driver: net_netvsc
match: [net_netvsc]
description: the synthetic NIC of Hyper-V and Azure, with or without accelerated networking
binding: uio_hv_generic
remedy: bind the NIC to uio_hv_generic, and leave the virtual function of accelerated networking bound to its kernel driver
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 32
wire:
  mtu_max: 1500
offloads:
  checksum: sw
  chains: false
  tso: false
redial:
  action: none
devargs: {}
quirks:
  - The NIC is a VMBus device without a PCI address, so name the NIC by its MAC address.
  - With accelerated networking, the driver sends and receives through a virtual function with the same MAC address, and falls back to VMBus while the host has removed that function. The port leaves the function to the driver.
  - The driver has no tx_prepare, and frames take either of two paths, so this file leaves checksums to software and TSO off. Check the NIC with ringpost-qualify-nic before you set ports[].checksum to hw.
  - The driver of a MANA function reads only the memory of a buffer's own mbuf pool, so the port copies each chain into one buffer.
  - In DPDK 22.11 the MTU is fixed at 1500.
  - The driver has no reset, and VMBus cannot remove a device, so a reset only stops, configures and starts the NIC. Restart the node if the NIC does not return.
  - EAL opens every NIC that is bound to uio_hv_generic, so only one node on a host can use such NICs.
sources:
  - "binding and accelerated networking: DPDK doc/guides/nics/netvsc.rst; drivers/net/netvsc/hn_vf.c"
  - "MTU, offloads and reset: DPDK drivers/net/netvsc/hn_ethdev.c"
  - "probing and removal: DPDK drivers/bus/vmbus/vmbus_common.c"
  - "chains: DPDK drivers/net/mana/mr.c, tx.c (mana_tx_burst)"
