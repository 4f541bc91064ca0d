# SPDX-License-Identifier: Apache-2.0
lib_http = static_library('rp_http',
	'account.c', 'addr.c', 'browser.c', 'conn.c', 'conn_driver.c', 'credentials.c', 'handshake.c', 'headers.c', 'http1.c', 'http2.c',
	'io.c', 'known_host.c', 'listener.c', 'liveness.c', 'request.c', 'resolve.c', 'router.c', 'server.c', 'session_options.c', 'socket.c', 'stream.c', 'turn.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_model, dep_loop, dep_tls, dep_nghttp2, dep_threads],
	c_args: control_plane_args,
	override_options: unity_options,
)
dep_http = declare_dependency(link_with: lib_http, dependencies: [dep_util, dep_loop, dep_tls, dep_nghttp2, dep_threads])
