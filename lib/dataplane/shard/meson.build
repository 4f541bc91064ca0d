# SPDX-License-Identifier: Apache-2.0
# In a sanitizer build, each shard checks the invariants of its queues. ThreadSanitizer would make that too slow.
shard_checks = get_option('b_sanitize') in ['none', 'thread'] ? [] : [dep_durable_check]
shard_loop_source = files('shard.c')
lib_shard = static_library('rp_shard',
	'clients.c', 'datapath.c', 'inbox.c', 'links.c', 'nats_mesh.c', 'load.c', 'outbox.c', 'paths.c', 'peers.c', 'ports.c',
	'queue_ops.c', 'ranking.c', shard_loop_source, 'listing.c', 'snapshot.c', 'stream_ops.c', 'view.c',
	dependencies: [dep_util, dep_model, dep_tcp, dep_link, dep_deliver, dep_queue, dep_service, dep_durable, dep_ring, dep_port, dep_ktcp, dep_dpdk, shard_checks],
	c_pch: precompiles_dpdk ? 'pch/dpdk.h' : [],
	c_args: shard_checks.length() > 0 ? ['-DRP_CHECK_INVARIANTS'] : [],
)
dep_shard = declare_dependency(link_with: lib_shard,
	dependencies: [dep_util, dep_model, dep_tcp, dep_link, dep_deliver, dep_queue, dep_service, dep_durable, dep_ring, dep_port, dep_ktcp, dep_dpdk, shard_checks])
