# SPDX-License-Identifier: Apache-2.0
lib_embed = static_library('rp_embed', 'advertise.c', 'check.c', 'check_listeners.c', 'check_owner.c',
	'node.c', 'node_tcp.c', 'plan.c', 'port_config.c', 'privileges.c', 'ringpost.c',
	include_directories: inc_lib,
	dependencies: [dep_shard, dep_control, dep_conf],
)
dep_embed = declare_dependency(link_with: lib_embed, dependencies: [dep_shard, dep_control, dep_conf])
