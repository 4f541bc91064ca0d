# SPDX-License-Identifier: Apache-2.0
# Compiled as one file, as lib/net/tcp is.
lib_link = static_library('rp_link',
	'chain.c',
	'checksum.c',
	'conn.c',
	'handshake.c',
	'hello.c',
	'lead.c',
	'line.c',
	'link.c', 'loss.c',
	'monitor.c',
	'owner.c',
	'path.c',
	'peer.c',
	'status.c',
	'tls.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_model, dep_tls, dep_dpdk, dep_mbedtls],
	gnu_symbol_visibility: 'hidden',
	override_options: unity_options,
)
dep_link = declare_dependency(link_with: lib_link, dependencies: [dep_util, dep_model, dep_tls, dep_dpdk])
