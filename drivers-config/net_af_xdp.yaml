# SPDX-License-Identifier: Apache-2.0
driver: net_af_xdp
match: [net_af_xdp]
description: a kernel interface through an AF_XDP socket; needs CAP_NET_RAW, CAP_BPF and CAP_NET_ADMIN
remedy: the interface of iface= must exist and be up, and the process needs CAP_NET_ADMIN, CAP_NET_RAW and CAP_BPF
tested: run
tested_note: A veth pair, with the Linux stack as the peer.
rings:
  rx: 2048
  tx: 2048
  keeps: true
queues:
  max: 1
  devarg: queue_count
wire:
  mtu_max: 1500
offloads:
  checksum: sw
  chains: false
redial:
  action: none
quirks:
  - The driver cannot send mbuf chains, so the port copies each chain into one buffer.
  - Frames from a local peer can have incomplete checksums, so turn off its transmit checksum offload (ethtool -K <peer> tx off).
  - Give the interface no kernel address, or the kernel will also respond to the traffic.
  - The driver does not free the mbufs of its fill ring when the device is closed. In DPDK 22.11 the socket stays open too. A reset therefore only stops and starts the device, and a bond with such a member needs a restart of the node after a reset.
  - The kernel frees the interface's queue some time after a process has ended, so a starting node waits up to 13 seconds for a queue that is in use.
  - The port reads one receive queue, and refuses an interface with more (ethtool -L <interface> combined 1) unless start_queue is given.
  - The driver does not see a VLAN tag that the NIC has removed (ethtool -K <interface> rxvlan off).
  - The largest frame is 3560 bytes.
