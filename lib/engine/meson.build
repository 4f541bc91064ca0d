# SPDX-License-Identifier: Apache-2.0
lib_engine = static_library('rp_engine',
	'control_engine.c', 'control_job.c', 'control_lease.c', 'control_letter.c', 'control_queue.c', 'control_registry.c', 'control_replay.c', 'control_request.c', 'control_run.c', 'node_record.c',
	'shard_acks.c', 'shard_engine.c', 'shard_links.c', 'shard_ports.c', 'shard_view.c', 'shard_wiring.c',
	include_directories: inc_lib,
	dependencies: [dep_base, dep_route, dep_tcp, dep_link, dep_deliver, dep_process, dep_queue, dep_kv, dep_jansson,
		dep_repl, dep_xcore, dep_dpdk],
)
dep_engine = declare_dependency(
	link_with: lib_engine,
	dependencies: [dep_base, dep_route, dep_tcp, dep_link, dep_deliver, dep_process, dep_queue, dep_kv, dep_jansson,
		dep_repl, dep_xcore, dep_dpdk],
)
