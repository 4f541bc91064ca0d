# SPDX-License-Identifier: Apache-2.0
driver: net_mlx5
match: [mlx5_pci, mlx5_auxiliary, net_mlx5]
description: NVIDIA (Mellanox) ConnectX-4 and later, and BlueField
binding: kernel
remedy: keep the device bound to mlx5_core, load the modules mlx5_ib and ib_uverbs, and install ibverbs-providers and DPDK's mlx5 driver
tested: modelled
tested_note: The values were read from DPDK 22.11, and the tests use them on a model; no such NIC was available.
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
  lro_bytes_max: 8192
segments:
  frame_max: 0
  tso_max: 0
  tso_segment_max: 0
  tso_buffer_bytes_max: 65535
redial:
  action: none
devargs: {}
quirks:
  - Every frame takes as many receive descriptors as the largest frame needs, so the port enlarges the ring and its pool. The factor is eight if only the kernel's interface has jumbo frames, and four with LRO.
  - LRO also disables the vector receive path, so LRO is off unless ports[].lro is on.
  - The driver is bifurcated. The device stays bound to mlx5_core, and the kernel interface keeps working beside the port. Do not bind the device to vfio-pci.
  - The kernel interface and the port share the MTU and the link state. The port never lowers the interface's MTU, and raises that MTU only if the kernel does not use the NIC.
  - The number of buffers in a frame depends on the inline settings (the txq_inline device arguments), so the port uses the limit that the device reports.
  - A TSO header may have at most 192 bytes.
sources:
  - "LRO: DPDK drivers/net/mlx5/mlx5_rxq.c (mlx5_rxq_new), mlx5_rxtx_vec.c (mlx5_rxq_check_vec_support)"
  - "binding: DPDK doc/guides/nics/mlx5.rst; drivers/net/mlx5/mlx5.c (RTE_PMD_REGISTER_KMOD_DEP)"
  - "driver names: DPDK drivers/common/mlx5/mlx5_common.h"
  - "segments: DPDK drivers/net/mlx5/mlx5_ethdev.c (mlx5_set_txlimit_params)"
  - "MTU and TSO header: DPDK drivers/net/mlx5/mlx5.h (MLX5_ETH_MAX_MTU), mlx5_defs.h (MLX5_MAX_TSO_HEADER)"
  - "offloads: DPDK doc/guides/nics/features/mlx5.ini"
  - "tso_buffer_bytes_max: DPDK drivers/common/mlx5/mlx5_prm.h (mlx5_wqe_dseg has a length of 32 bits)"
