# SPDX-License-Identifier: Apache-2.0
nats_deps = [dep_util, dep_model, dep_tls, dep_tcp, dep_membership, dep_service, dep_auth, dep_jansson, dep_dpdk]
lib_nats = static_library('rp_nats',
	'access.c', 'interest.c', 'keyring.c', 'load.c', 'relay.c', 'route.c', 'tree.c',
	'api.c', 'api_queue.c', 'catalog.c', 'conn.c', 'headers.c', 'inbox.c', 'output.c', 'parser.c', 'publish.c',
	'job.c', 'job_format.c', 'job_requester.c', 'job_session.c', 'job_worker.c',
	'message.c', 'position.c', 'presence.c', 'push.c', 'report.c',
	'pull.c', 'request.c', 'schema.c', 'server.c', 'session.c', 'socket.c', 'stream.c', 'tcp.c',
	dependencies: nats_deps,
)
dep_nats = declare_dependency(link_with: lib_nats, dependencies: nats_deps)
