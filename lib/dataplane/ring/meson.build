# SPDX-License-Identifier: Apache-2.0
lib_ring = static_library('rp_ring',
	'bytes.c', 'clock.c', 'handshaker.c', 'message.c', 'ring.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_model, dep_ip, dep_link, dep_queue, dep_service, dep_durable, dep_dpdk, dep_threads],
)
dep_ring = declare_dependency(link_with: lib_ring,
	dependencies: [dep_util, dep_model, dep_ip, dep_link, dep_queue, dep_service, dep_durable, dep_dpdk, dep_threads])
