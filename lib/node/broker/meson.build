# SPDX-License-Identifier: Apache-2.0
lib_broker = static_library('rp_broker',
	'control_engine.c', 'control_job.c', 'control_lease.c', 'control_letter.c', 'control_queue.c', 'control_registry.c', 'control_replay.c', 'control_request.c', 'control_run.c',
	dependencies: [dep_util, dep_model, dep_mvcc, dep_broadcast, dep_membership, dep_queue, dep_stream, dep_ring, dep_jansson],
)
dep_broker = declare_dependency(link_with: lib_broker,
	dependencies: [dep_util, dep_model, dep_mvcc, dep_broadcast, dep_membership, dep_queue, dep_stream, dep_ring, dep_jansson])
