# SPDX-License-Identifier: Apache-2.0
# A unity build with hidden symbols lets the compiler inline along the packet path.
lib_ip = static_library('rp_ip',
	'addr.c', 'announce.c', 'arp_input.c', 'arp_output.c', 'csum.c', 'frame.c', 'icmp.c', 'icmp6.c',
	'icmp6_output.c', 'input.c', 'ip.c', 'ip6.c', 'mld.c', 'nd_input.c', 'nd_output.c', 'neigh.c', 'net.c',
	'output.c', 'place.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_dpdk],
	gnu_symbol_visibility: 'hidden',
	override_options: unity_options,
)
dep_ip = declare_dependency(link_with: lib_ip, dependencies: [dep_util, dep_dpdk])
