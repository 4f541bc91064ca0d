# SPDX-License-Identifier: Apache-2.0
driver: net_iavf
match: [net_iavf]
description: Virtual functions of Intel Ethernet 700 and 800 series NICs
binding: vfio-pci
remedy: check that the physical function is up
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
rings:
  rx: 1024
  tx: 1024
queues:
  max: 16
wire:
  mtu_max: 9600
offloads:
  checksum: hw
  chains: true
  tso: true
segments:
  frame_max: 8
  tso_max: 255
  tso_segment_max: 8
  tso_buffer_bytes_max: 16383
redial:
  action: none
devargs: {}
quirks:
  - The NIC reads at most 8 buffers for one frame on the wire, also within a TSO frame, where the header counts as one. The driver's tx_prepare does not check the TSO case.
  - The physical function answers configuration requests through an interrupt, so interrupt callbacks must run while the device starts.
  - A reset of the physical function raises a reset event, after which the port must reset the device.
  - The NIC treats a TSO segment size below 256 bytes as malicious, and tx_prepare refuses such a frame.
  - A virtual function has no legacy interrupt, so uio_pci_generic cannot serve it. Without an IOMMU, use igb_uio.
  - The driver uses at most 16 queues unless the physical function supports large VFs.
sources:
  - "rings (64 to 4096, in steps of 32), frame_max, tso_max and TSO segment size: DPDK drivers/net/iavf/iavf_rxtx.h"
  - "tso_segment_max: Linux drivers/net/ethernet/intel/iavf/iavf_txrx.c (__iavf_chk_linearize)"
  - "MTU and queues: DPDK drivers/net/iavf/iavf.h (IAVF_FRAME_SIZE_MAX, IAVF_MAX_NUM_QUEUES_DFLT)"
  - "interrupts and reset: DPDK drivers/net/iavf/iavf_vchnl.c"
  - "binding and offloads: DPDK doc/guides/nics/intel_vf.rst, features/iavf.ini"
  - "tso_buffer_bytes_max: DPDK drivers/net/iavf/iavf_rxtx.c (iavf_xmit_pkts splits only the first buffer of a frame)"
