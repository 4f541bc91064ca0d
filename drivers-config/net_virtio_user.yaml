# SPDX-License-Identifier: Apache-2.0
driver: net_virtio_user
match: [net_virtio_user]
description: shared memory to a net_vhost port of another process; that end binds the socket
remedy: start the process with the net_vhost port first, or check path=
tested: run
tested_note: Two processes on one host, with net_vhost as the peer.
rings:
  rx: 1024
  tx: 1024
  tx_free: 992
queues:
  max: 8
  devarg: queues
wire:
  mtu_max: 9000
  isolated: true
  mac_devarg: true
offloads:
  checksum: hw
  chains: true
  tso: true
  lro: true
segments:
  tso_buffer_bytes_max: 65535
interrupts:
  rx: true
socket:
  devarg: path
  bound_when: server=1
  abstract_when: ""
redial:
  action: replug
  when: server=0
  after_ms: 300
devargs:
  server: 0
  queue_size: 1024
quirks:
  - DPDK 22.11 refuses more than 8 queue pairs. Further shards reach the device through the first 8.
  - The device cannot be added until a peer listens at path=, and never reconnects. The port removes and adds the device until a peer responds.
  - With server=1, adding the device blocks until the peer connects, so that mode is not the default.
  - With checksum offload, the device passes frames to its peer without checksums and without segmenting them.
  - The device's offloads depend on the peer. The port computes checksums and segments frames itself for a peer that lacks those offloads.
  - The driver frees sent mbufs only during a later transmission. The high tx_free value makes that happen as early as possible.
