# SPDX-License-Identifier: Apache-2.0
raft_adapter_deps = [dep_util, dep_queue, dep_durable, dep_ring, dep_raft]
lib_raft_adapter = static_library('rp_raft_adapter', 'raft_adapter.c', 'shard_end.c', 'stop_guard.c',
	'stop_positions.c',
	dependencies: raft_adapter_deps,
	c_args: control_plane_args,
)
dep_raft_adapter = declare_dependency(link_with: lib_raft_adapter, dependencies: raft_adapter_deps)
