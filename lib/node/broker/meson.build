# SPDX-License-Identifier: Apache-2.0
lib_broker = static_library('rp_broker',
	'broker.c', 'job_output.c', 'lease.c', 'dead_letter.c', 'shard_backend.c', 'registry.c', 'output_replay.c', 'job_submit.c', 'job_run.c',
	dependencies: [dep_util, dep_model, dep_mvcc, dep_broadcast, dep_membership, dep_queue, dep_stream, dep_ring, dep_jansson],
)
dep_broker = declare_dependency(link_with: lib_broker,
	dependencies: [dep_util, dep_model, dep_mvcc, dep_broadcast, dep_membership, dep_queue, dep_stream, dep_ring, dep_jansson])
