# SPDX-License-Identifier: Apache-2.0
lib_deliver = static_library('rp_deliver',
	'deliver.c',
	'fair_queue.c',
	'load_meter.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_tcp, dep_model, dep_dpdk, dep_link],
	gnu_symbol_visibility: 'hidden',
)
dep_deliver = declare_dependency(link_with: lib_deliver, dependencies: [dep_util, dep_tcp, dep_model, dep_dpdk, dep_link])
