# SPDX-License-Identifier: Apache-2.0
lib_raft = static_library('rp_raft',
	'codec.c', 'command.c', 'log.c', 'machine.c',
	'apply.c', 'aside.c', 'behind.c', 'clocks.c', 'config.c', 'duties.c', 'edge.c', 'force.c', 'join.c', 'join_serve.c', 'propose.c',
	'raft.c', 'read.c', 'receive.c', 'send.c', 'snapshot.c', 'start.c', 'step.c', 'votes.c',
	# The folder's own raft.h would hide that of libraft.
	implicit_include_directories: false, include_directories: inc_lib, dependencies: [dep_util, dep_mvcc, dep_libraft],
	c_args: control_plane_args,
	override_options: unity_options,
)
dep_raft = declare_dependency(link_with: lib_raft, dependencies: [dep_util, dep_mvcc, dep_libraft])
