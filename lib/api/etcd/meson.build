# SPDX-License-Identifier: Apache-2.0
# Without lib/api/grpc, for tests that stand in for it; everybody else wants dep_etcd.
lib_etcd = static_library('rp_etcd',
	'auth_change.c', 'auth_log.c', 'auth_role.c', 'auth_service.c', 'auth_state.c', 'auth_token.c', 'auth_user.c',
	'broadcast.c', 'call.c', 'cluster.c', 'consumer.c',
	'contest.c', 'convert.c', 'election.c', 'etcd.c', 'hasher.c', 'http.c', 'jwt.c', 'keepalive.c',
	'kv_queue.c', 'kv_service.c', 'kv_txn.c', 'lease.c', 'limits.c', 'lock.c', 'maintenance.c', 'peer.c', 'peer_deliver.c',
	'peer_codec.c', 'policy.c', 'process.c', 'process_run.c', 'process_work.c', 'snapshot.c', 'table.c', 'watch.c', 'wire.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_loop, dep_model, dep_mvcc, dep_snapshot, dep_proto, dep_mbedtls, dep_jansson,
		dep_crypt, dep_threads],
)
dep_etcd_alone = declare_dependency(link_with: lib_etcd, include_directories: inc_lib,
	dependencies: [dep_util, dep_loop, dep_model, dep_mvcc, dep_snapshot, dep_proto, dep_mbedtls, dep_jansson,
		dep_crypt, dep_threads])
dep_etcd = declare_dependency(dependencies: [dep_etcd_alone, dep_grpc])
