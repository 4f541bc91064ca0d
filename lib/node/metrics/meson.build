# SPDX-License-Identifier: Apache-2.0
lib_metrics = static_library('rp_metrics', 'dpdk.c', 'dpdk_tcp.c', 'metrics.c', 'pcapng.c', 'text.c',
	include_directories: inc_lib,
	dependencies: [dep_stats, dep_queue_proxy, dep_raft, dep_shard, dep_ktcp, dep_clickhouse, dep_postgres, dep_rmb, dep_port, dep_ring, dep_grpc, dep_nats, dep_shm],
	c_args: control_plane_args,
)
dep_metrics = declare_dependency(link_with: lib_metrics,
	dependencies: [dep_stats, dep_queue_proxy, dep_raft, dep_shard, dep_ktcp, dep_clickhouse, dep_postgres, dep_rmb, dep_port, dep_ring, dep_grpc, dep_nats, dep_shm])
