# SPDX-License-Identifier: Apache-2.0
# Without lib/api/grpc, for tests that stand in for it; everybody else wants dep_etcd.
lib_etcd = static_library('rp_etcd',
	'broadcast.c', 'cluster.c', 'consumer.c', 'convert.c', 'election.c', 'etcd.c', 'health.c', 'keepalive.c', 'kv_queue.c', 'kv_service.c', 'kv_txn.c', 'lease.c', 'lock.c', 'maintenance.c', 'mutex.c', 'snapshot.c', 'watch.c', 'wire.c', '../rpc/call.c', '../rpc/limits.c', '../auth/access.c', '../auth/change.c', '../auth/hasher.c', '../auth/jwt.c', '../auth/log.c', '../auth/role.c', '../auth/service.c', '../auth/store.c', '../auth/token.c', '../auth/user.c', '../job/run.c', '../job/stream.c', '../job/work.c', '../peer/codec.c', '../peer/deliver.c', '../peer/peer.c',
	include_directories: [inc_lib, include_directories('../auth')],
	dependencies: [dep_util, dep_loop, dep_model, dep_mvcc, dep_snapshot, dep_proto, dep_mbedtls, dep_jansson,
		dep_crypt, dep_threads],
)
dep_etcd_alone = declare_dependency(link_with: lib_etcd, include_directories: inc_lib,
	dependencies: [dep_util, dep_loop, dep_model, dep_mvcc, dep_snapshot, dep_proto, dep_mbedtls, dep_jansson,
		dep_crypt, dep_threads])
dep_etcd = declare_dependency(dependencies: [dep_etcd_alone, dep_grpc])
