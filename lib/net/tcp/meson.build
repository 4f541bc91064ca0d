# SPDX-License-Identifier: Apache-2.0
# A unity build with hidden symbols lets the compiler inline along the whole path of a segment.
lib_tcp = static_library('rp_tcp',
	'accessors.c', 'ack.c', 'api.c', 'cc.c', 'cc_cubic.c', 'cc_dctcp.c', 'cc_reno.c', 'chain.c', 'conn.c',
	'cookie.c', 'control.c', 'ecn.c', 'ephemeral.c', 'flow.c', 'guest.c', 'guest_count.c', 'headers.c', 'info.c', 'input.c', 'listen.c',
	'loss.c', 'options.c', 'output.c', 'pmtu.c', 'pressure.c', 'reass.c', 'route.c', 'sendq.c', 'stack.c',
	'timer.c', 'timewait.c', 'undo.c', 'window.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_ip, dep_dpdk],
	gnu_symbol_visibility: 'hidden',
	override_options: unity_options,
)
dep_tcp = declare_dependency(link_with: lib_tcp, dependencies: [dep_util, dep_ip, dep_dpdk])
