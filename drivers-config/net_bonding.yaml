# SPDX-License-Identifier: Apache-2.0
driver: net_bonding
match: [net_bonding]
description: two to four NICs joined by DPDK's bonding driver; the port also applies the limits in the members' own files
remedy: use members of the same model, and check each member as a port of its own first
tested: run
tested_note: Active-backup and LACP over QEMU's NIC models, with an IOMMU and vfio-pci.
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
  tso: false
redial:
  action: none
quirks:
  - The driver calls the member's tx_prepare at every attempt to send a frame. Some drivers cannot prepare a TSO frame twice, so TSO is off.
  - In LACP mode the driver sends its protocol frames only from a transmit call, so the port makes an empty call every 10 ms.
  - In LACP mode the driver drops broadcasts unless all-multicast mode is on, so the port always turns that mode on.
  - The driver has no multicast address list, so IPv6 neighbour discovery uses all-multicast mode.
sources:
  - "modes and LACP polling: DPDK doc/guides/prog_guide/link_bonding_poll_mode_drv_lib.rst"
  - "tx_prepare and multicast: DPDK drivers/net/bonding/rte_eth_bond_pmd.c"
