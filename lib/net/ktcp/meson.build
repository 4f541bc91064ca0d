# SPDX-License-Identifier: Apache-2.0
lib_ktcp = static_library('rp_ktcp',
	'ktcp.c', 'socket.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_dpdk],
)
dep_ktcp = declare_dependency(link_with: lib_ktcp, dependencies: [dep_util, dep_dpdk])
