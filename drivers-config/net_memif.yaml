# SPDX-License-Identifier: Apache-2.0
driver: net_memif
match: [net_memif]
description: shared memory between two processes of one host; one end has role=server, the other role=client
remedy: check that the folder of socket= exists and is writable, and that exactly one end has role=server
tested: run
tested_note: Two processes on one host.
rings:
  rx: 2048
  tx: 2048
queues:
  max: 32
wire:
  mtu_max: 1500
  isolated: true
  mac_devarg: true
offloads:
  checksum: sw
  chains: true
interrupts:
  park: true
socket:
  devarg: socket
  bound_when: role=server
  abstract_when: socket-abstract=yes
redial:
  action: restart
  when: role=client
  after_ms: 1000
devargs:
  role: client
  bsize: 2048
  rsize: 11
  socket-abstract: no
quirks:
  - The largest frame is 1518 bytes, and the driver has no checksum offload.
  - The driver has no RSS. A frame arrives on the queue that its sender used.
  - A client never reconnects by itself, so the port restarts the device until a peer responds.
  - Reconnecting more than once per second has crashed a server that was starting.
  - A killed server leaves its socket file behind. The port uses a lock file to decide whether the socket can be removed.
  - The driver unmaps its rings on EAL's interrupt thread, so its callbacks run with the shards quiesced.
  - The driver has no receive interrupts in DPDK 22.11.
