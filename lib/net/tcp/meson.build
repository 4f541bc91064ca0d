# SPDX-License-Identifier: Apache-2.0
# Compiled as one file, with no function that a shared object might replace: so the compiler sees the
# whole way of a segment, and inlines along it.
lib_tcp = static_library('rp_tcp',
	'ack.c', 'api.c', 'cc.c', 'cc_cubic.c', 'cc_dctcp.c', 'cc_reno.c', 'chain.c', 'conn.c', 'cookie.c',
	'control.c', 'ecn.c', 'flow.c', 'headers.c', 'info.c', 'input.c', 'listen.c',
	'loss.c', 'options.c', 'output.c', 'pmtu.c', 'pressure.c', 'reass.c', 'refuse.c', 'route.c', 'sendq.c', 'socket.c', 'stack.c',
	'timer.c', 'timewait.c', 'undo.c',
	'window.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_ip, dep_dpdk],
	gnu_symbol_visibility: 'hidden',
	override_options: ['unity=on', 'unity_size=100'],
)
dep_tcp = declare_dependency(link_with: lib_tcp, dependencies: [dep_util, dep_ip, dep_dpdk])
