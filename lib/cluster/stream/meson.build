# SPDX-License-Identifier: Apache-2.0
# A unity build lets the compiler inline calls between these files on the fast path.
lib_stream = static_library('rp_stream',
	'codec.c', 'credit.c', 'deliver.c', 'fallback.c', 'flow.c', 'inbound.c', 'outbound.c', 'rx.c',
	'tx.c', 'view.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_model, dep_dpdk, dep_link],
	gnu_symbol_visibility: 'hidden',
	override_options: ['unity=on', 'unity_size=100'],
)
dep_stream = declare_dependency(link_with: lib_stream, dependencies: [dep_util, dep_model, dep_dpdk, dep_link])
