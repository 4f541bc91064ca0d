# SPDX-License-Identifier: Apache-2.0
lib_shard = static_library('rp_shard',
	'clients.c', 'engine.c', 'inbox.c', 'links.c', 'nats_mesh.c', 'load.c', 'outbox.c', 'paths.c', 'peers.c', 'ports.c',
	'queue_ops.c', 'ranking.c', 'shard.c', 'snapshot.c', 'stream_ops.c', 'view.c',
	dependencies: [dep_util, dep_model, dep_tcp, dep_link, dep_stream, dep_queue, dep_service, dep_durable, dep_ring, dep_port, dep_ktcp, dep_dpdk],
)
dep_shard = declare_dependency(link_with: lib_shard,
	dependencies: [dep_util, dep_model, dep_tcp, dep_link, dep_stream, dep_queue, dep_service, dep_durable, dep_ring, dep_port, dep_ktcp, dep_dpdk])
