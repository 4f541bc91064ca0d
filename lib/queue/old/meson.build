# SPDX-License-Identifier: Apache-2.0
# A unity build with hidden symbols lets the compiler inline along the whole path of a message.
lib_old = static_library('rp_queue_old',
	'admit.c', 'apart.c', 'asked.c', 'audit.c', 'cancel.c', 'carry.c', 'clear.c', 'confirm.c', 'death.c', 'dedup.c', 'dispatch.c', 'done.c', 'fence.c', 'fetch.c', 'forward.c', 'gate.c', 'hold.c', 'host.c', 'idle.c', 'job.c', 'lanes.c', 'leave.c', 'ledger.c', 'memory.c', 'message.c', 'move.c', 'notice.c',
	'order.c', 'pin.c', 'policy.c', 'poll.c', 'producer.c', 'put.c',
	'queue.c', 'registry.c', 'request.c', 'session.c', 'settle.c', 'slab.c', 'tables.c', 'times.c', 'trace.c', 'view.c', 'witness.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_stats, dep_model, dep_dpdk],
	gnu_symbol_visibility: 'hidden',
	override_options: ['unity=on', 'unity_size=100'],
)
dep_old = declare_dependency(link_with: lib_old, include_directories: inc_lib,
	dependencies: [dep_util, dep_stats, dep_model, dep_dpdk])
