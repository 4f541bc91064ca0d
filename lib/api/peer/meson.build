# SPDX-License-Identifier: Apache-2.0
peer_deps = [dep_rpc]
lib_peer = static_library('rp_peer',
	'codec.c', 'connection.c', 'service.c',
	include_directories: inc_lib, dependencies: peer_deps,
	c_args: control_plane_args,
)
dep_peer = declare_dependency(link_with: lib_peer, include_directories: inc_lib, dependencies: peer_deps)
