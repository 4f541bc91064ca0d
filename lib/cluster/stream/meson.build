# SPDX-License-Identifier: Apache-2.0
# Compiled as one file, as lib/net/tcp is.
lib_stream = static_library('rp_stream',
	'codec.c', 'credit.c', 'deliver.c', 'flow.c', 'inbound.c', 'out.c', 'rx.c', 'tx.c', 'unary.c',
	'view.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_model, dep_dpdk, dep_link],
	gnu_symbol_visibility: 'hidden',
	override_options: ['unity=on', 'unity_size=100'],
)
dep_stream = declare_dependency(link_with: lib_stream, dependencies: [dep_util, dep_model, dep_dpdk, dep_link])
