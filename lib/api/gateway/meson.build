# SPDX-License-Identifier: Apache-2.0
lib_gateway = static_library('rp_gateway',
	'admin_reply.c', 'base64.c', 'gateway.c', 'health.c', 'json_in.c', 'json_out.c', 'reflection.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_grpc, dep_proto, dep_jansson, dep_mbedtls],
	c_args: control_plane_args,
)
dep_gateway = declare_dependency(link_with: lib_gateway,
	dependencies: [dep_util, dep_grpc, dep_proto, dep_jansson])
