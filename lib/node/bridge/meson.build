# SPDX-License-Identifier: Apache-2.0
bridge_deps = [dep_util, dep_queue, dep_durable, dep_ring, dep_raft]
dep_bridge = declare_dependency()
if dep_libraft.found()
	lib_bridge = static_library('rp_bridge', 'bridge.c', 'shard_end.c', 'stop_guard.c',
		'stop_positions.c',
		dependencies: bridge_deps,
		override_options: control_plane_options,
	)
	dep_bridge = declare_dependency(link_with: lib_bridge, dependencies: bridge_deps)
endif
