# SPDX-License-Identifier: Apache-2.0
# A unity build lets the compiler inline along the whole path of a command.
lib_queue = static_library('rp_queue',
	'affinity.c', 'backlog.c', 'backup.c', 'consumer.c', 'dedup.c', 'directory.c', 'dispatcher.c', 'fields.c', 'group.c', 'inspect.c', 'job.c',
	'log.c', 'match.c', 'memory.c', 'message_group.c', 'ownership.c', 'pool.c', 'publisher.c', 'queue.c', 'quota.c', 'ready.c', 'removal.c',
	'replica.c', 'scan.c', 'session.c', 'stats.c', 'subscriber.c', 'trace.c', 'transfer.c', 'tree.c', 'trie.c', 'warm.c',
	dependencies: [dep_util, dep_model, dep_catalog],
	# In the inlined functions, gcc would guess that deeply nested blocks are rare, and optimize those for size.
	c_args: cc.get_supported_arguments('--param=hot-bb-frequency-fraction=100000'),
	gnu_symbol_visibility: 'hidden',
	override_options: ['unity=on', 'unity_size=100'],
)
dep_queue = declare_dependency(link_with: lib_queue, dependencies: [dep_util, dep_model, dep_catalog])
