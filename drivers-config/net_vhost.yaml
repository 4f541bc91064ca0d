# SPDX-License-Identifier: Apache-2.0
driver: net_vhost
match: [net_vhost]
description: shared memory to a net_virtio_user port of another process; this end binds the socket
remedy: check that the folder of iface= exists and is writable; hugepages need --in-memory with --single-file-segments
tested: run
tested_note: Two processes on one host, with net_virtio_user as the peer.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 8
  devarg: queues
wire:
  mtu_max: 9000
  isolated: true
  own_mac: true
offloads:
  checksum: hw
  chains: true
  tso: true
  lro: true
  vhost: true
segments:
  tso_buffer_bytes_max: 65535
interrupts:
  rx: true
socket:
  devarg: iface
  bound_when: client=0
  abstract_when: ""
redial:
  action: none
devargs:
  client: 0
quirks:
  - The device loses the frames on a queue that its peer lacks, so it has no more queues than net_virtio_user.
  - The device has the same MAC address in every process, so the port generates its own address.
  - With checksum offload at both ends, no checksums are computed. The peer's stack must honour the mbuf flags, as Ringpost does.
  - The driver advertises neither TSO nor LRO, but passes large frames in both directions. The port sends them to a peer that has accepted them, and offers to receive them with the argument tso=1.
  - The vhost library accepts a returning peer by itself.
