# SPDX-License-Identifier: Apache-2.0
etcd_deps = [dep_auth, dep_service, dep_snapshot]
lib_etcd = static_library('rp_etcd',
	'broadcast.c', 'cluster.c', 'consumer.c', 'convert.c', 'delete_range.c', 'election.c', 'health.c',
	'job_json.c', 'keepalive.c', 'kv_backlog.c', 'kv_call.c', 'kv_command.c', 'kv_queue.c', 'kv_result.c', 'kv_service.c', 'kv_task.c', 'kv_txn.c', 'lease.c', 'lock.c',
	'maintenance.c', 'mutex.c', 'outline.c', 'queue_user.c', 'reply.c', 'service.c', 'silence.c', 'sliced.c', 'snapshot.c', 'watch.c',
	'watch_sliced.c', 'watch_stream.c', 'txn_shape.c', 'value.c',
	include_directories: inc_lib, dependencies: [etcd_deps, dep_mbedtls],
	c_args: control_plane_args,
	override_options: unity_options,
)
dep_etcd = declare_dependency(link_with: lib_etcd, include_directories: inc_lib, dependencies: etcd_deps)
