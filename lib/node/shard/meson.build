# SPDX-License-Identifier: Apache-2.0
lib_shard = static_library('rp_shard',
	'load.c', 'shard.c', 'shard_acks.c', 'shard_engine.c', 'shard_links.c', 'shard_ports.c', 'shard_view.c', 'shard_wiring.c',
	dependencies: [dep_util, dep_model, dep_tcp, dep_link, dep_stream, dep_queue, dep_ring, dep_port, dep_ktcp, dep_dpdk],
)
dep_shard = declare_dependency(link_with: lib_shard,
	dependencies: [dep_util, dep_model, dep_tcp, dep_link, dep_stream, dep_queue, dep_ring, dep_port, dep_ktcp, dep_dpdk])
