# SPDX-License-Identifier: Apache-2.0
lib_stream = static_library('rp_stream',
	'stream.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_tcp, dep_model, dep_dpdk, dep_link],
	gnu_symbol_visibility: 'hidden',
)
dep_stream = declare_dependency(link_with: lib_stream, dependencies: [dep_util, dep_tcp, dep_model, dep_dpdk, dep_link])
