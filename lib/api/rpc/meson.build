# SPDX-License-Identifier: Apache-2.0
# The services include the headers of dep_grpc but leave linking it to dep_services, so that the
# unit tests can link a fake gRPC server instead.
rpc_deps = [dep_util, dep_loop, dep_model, dep_mvcc, dep_proto]
lib_rpc = static_library('rp_rpc',
	'call.c', 'consensus.c', 'limits.c', 'queue_status.c', 'rpc.c', 'tally.c',
	include_directories: inc_lib, dependencies: rpc_deps,
	c_args: control_plane_args,
)
dep_rpc = declare_dependency(link_with: lib_rpc, include_directories: inc_lib, dependencies: rpc_deps)
