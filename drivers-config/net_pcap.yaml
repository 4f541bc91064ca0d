# SPDX-License-Identifier: Apache-2.0
driver: net_pcap
match: [net_pcap]
description: capture files, for replay and recording; the port reads rx_pcap= and writes tx_pcap=
remedy: the file of rx_pcap= must exist, and the folder of tx_pcap= must be writable
tested: run
tested_note: Capture files.
rings:
  rx: 512
  tx: 512
queues:
  max: 1
wire:
  mtu_max: 9000
  own_mac: true
offloads:
  checksum: sw
  chains: false
redial:
  action: none
quirks:
  - The driver cannot send mbuf chains, so the port copies each chain into one buffer.
  - The input file is read once, or repeatedly with infinite_rx=1.
