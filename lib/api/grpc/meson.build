# SPDX-License-Identifier: Apache-2.0
lib_grpc = static_library('rp_grpc',
	'bridge.c', 'call.c', 'client.c', 'client_call.c', 'gzip.c', 'methods.c', 'server.c', 'status.c', 'unpacker.c',
	include_directories: inc_lib,
	dependencies: [dep_http, dependency('zlib')],
	c_args: control_plane_args,
)
dep_grpc = declare_dependency(link_with: lib_grpc, dependencies: [dep_http, dependency('zlib')])
