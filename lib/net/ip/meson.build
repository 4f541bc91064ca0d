# SPDX-License-Identifier: Apache-2.0
# Compiled as one file, as lib/net/tcp is.
lib_ip = static_library('rp_ip',
	'net.c', 'addr.c', 'neigh.c', 'arp.c', 'ip.c', 'icmp.c', 'ip6.c', 'icmp6.c', 'nd.c', 'mld.c', 'csum.c', 'place.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_dpdk],
	gnu_symbol_visibility: 'hidden',
	override_options: ['unity=on', 'unity_size=100'],
)
dep_ip = declare_dependency(link_with: lib_ip, dependencies: [dep_util, dep_dpdk])
