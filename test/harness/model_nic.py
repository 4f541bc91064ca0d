# SPDX-License-Identifier: Apache-2.0
"""A model NIC: an af_packet device with checksum offload, TSO, and chosen traits of real drivers.

test/integration/port/model_nic.c implements the model. The test needs the fixture `netns`.
"""
from harness import build
from harness.wiring import add_switch, cable, wired_cluster

# Each trait, with the functions of DPDK 22.11 that it imitates.
TRAITS = {
    "stale_tso_payload": "A TSO frame with one payload buffer leaves with old bytes and a correct checksum "
                         "(gve_tx_burst_qpl).",
    "absent": "While this file exists, a probe fails (iavf_init_vf).",
    "probe_ms": "A probe waits this long for an absent device (iavf_check_vf_reset_done).",
    "name_suffix": "The ethdev has the device's name with this suffix (mlx5_dev_spawn, mana_probe_port).",
    "frame_buffers": "A frame has at most this many buffers (mlx5_set_txlimit_params, ixgbe_prep_pkts).",
    "segment_buffers": "A segment on the wire has at most this many buffers (i40e_prep_pkts, ice_prep_pkts).",
    "unreported_limits": "The driver does not report its limits on buffers (bnxt_start_xmit).",
    "late_rss": "The RSS table has a size only after the configuration (bnxt_rss_hash_tbl_size).",
    "no_ipv6_checksum": "The driver refuses checksum offload for IPv6 (eth_ena_prep_pkts).",
    "burst_step": "A receive burst is rounded down to a multiple of this number "
                  "(_ice_recv_raw_pkts_vec_avx2, ixgbe's _recv_raw_pkts_vec, bnxt's recv_burst_vec_avx2).",
    "late_completions": "A sent buffer is freed when a ring of this size reuses its slot, or on request "
                        "(ixgbe_xmit_pkts, i40e_xmit_pkts).",
    "damage_every": "A byte changes in every nth large frame, and all frames are marked as good even without the offload "
                    "(i40e_rxd_error_to_pkt_flags, ixgbe's rx_desc_error_to_pkt_flags, ena_rx_mbuf_prepare).",
    "stays_on_bus": "The name of a removed device stays in use until rte_vdev_uninit() (rte_dev_remove of DPDK 26.07).",
    "full_ring_blocks": "Without rx_drop_en, one full receive ring stops all queues (ixgbe_dev_rx_init).",
    "pool_memory": "The device refuses a frame with a buffer outside its own mbuf (mana_tx_burst).",
    "external_by_va": "The node sees physical addresses, but the device would get the virtual address of an external buffer "
                      "(bnxt_start_xmit of DPDK 26.07).",
    "ring_frames": "The receive ring must hold this many frames, although each takes the descriptors of the largest one "
                   "(mlx5_rxq_new).",
    "buffer_bytes": "A buffer has at most this many bytes, because the driver does not split it (ixgbe_xmit_pkts).",
}

_INTEL = {"segment_buffers": 8, "burst_step": 8, "late_completions": 1024}
# The traits of each driver whose file in drivers-config/ says `tested: modelled`.
DRIVERS = {
    "net_bnxt": {"frame_buffers": 30, "unreported_limits": 1, "late_rss": 1, "burst_step": 8},
    "net_ena": {"frame_buffers": 17, "no_ipv6_checksum": 1},
    "net_gve": {"stale_tso_payload": 1},
    "net_i40e": {**_INTEL, "frame_buffers": 255},
    "net_iavf": {**_INTEL, "probe_ms": 10_000, "buffer_bytes": 16383},
    "net_ice": _INTEL,
    "net_ixgbe": {"frame_buffers": 40, "burst_step": 4, "late_completions": 1024, "full_ring_blocks": 1, "buffer_bytes": 15872},
    "net_mlx5": {"frame_buffers": 40, "burst_step": 4, "name_suffix": "_mlx5_bond_0"},
    "net_netvsc": {"pool_memory": 1},
}


def launcher(**traits):
    """Returns the prefix of a command whose af_packet devices are model NICs with these traits."""
    assert traits.keys() <= TRAITS.keys()
    return ["env", f"LD_PRELOAD={build.built('test/integration/port/libmodel_nic.so')}",
            *(f"MODEL_NIC_{name.upper()}={value}" for name, value in traits.items())]


def port(index, driver, queues=1, **options):
    """Returns the configuration of a port on the interface nic<index>, which uses the file of a real driver."""
    address = {} if "ipv6" in options else {"ipv4": f"10.91.0.{11 + index}/24"}
    return {"device": f"net_af_packet0,iface=nic{index},qpairs={queues},blocksz=4096,framesz=2048,framecnt=512",
            "driver_config": str(build.ROOT / "drivers-config" / f"{driver}.yaml"), **address, **options}


def cluster(ports, traits, **config):
    """Returns a cluster that has not started, in which node i has the model NIC ports[i] on a common switch."""
    add_switch()
    result = wired_cluster(ports, **config)
    for index, node in enumerate(result.nodes):
        cable(f"nic{index}")
        node.launcher = launcher(**traits)
    return result
