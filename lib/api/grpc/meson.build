# SPDX-License-Identifier: Apache-2.0
lib_grpc = static_library('rp_grpc',
	'account.c', 'addr.c', 'bridge.c', 'browser.c', 'call.c', 'client.c', 'client_call.c', 'conn.c', 'credentials.c', 'gzip.c', 'h2.c', 'headers.c', 'http.c', 'http1.c', 'liveness.c', 'methods.c', 'resolve.c',
	'server.c', 'status.c', 'stream.c', 'wire.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_loop, dep_tls, dep_nghttp2, dependency('zlib')],
)
dep_grpc = declare_dependency(
	link_with: lib_grpc,
	dependencies: [dep_util, dep_loop, dep_tls, dep_nghttp2, dependency('zlib')],
)
