# SPDX-License-Identifier: Apache-2.0
shm_deps = [dep_util, dep_loop, dep_model, dep_client, dep_queue, dep_rpc, dep_auth, dep_job, dep_threads]
lib_shm = static_library('rp_shm',
	'consumer.c', 'job.c', 'operation.c', 'outbox.c', 'poller.c', 'request.c', 'server.c', 'socket.c',
	dependencies: shm_deps)
dep_shm = declare_dependency(link_with: lib_shm, dependencies: shm_deps)
