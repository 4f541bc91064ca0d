# SPDX-License-Identifier: Apache-2.0
lib_v2 = static_library('rp_queue_v2',
	'backlog.c', 'consumer.c', 'dedup.c', 'directory.c', 'dispatcher.c', 'job.c', 'log.c', 'memory.c',
	'ownership.c', 'publisher.c', 'queue.c', 'replica.c', 'session.c', 'subscriber.c', 'transfer.c',
	dependencies: [dep_util, dep_model],
)
dep_v2 = declare_dependency(link_with: lib_v2, dependencies: [dep_util, dep_model])
