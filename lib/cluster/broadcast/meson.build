# SPDX-License-Identifier: Apache-2.0
lib_broadcast = static_library('rp_broadcast',
	'broadcast.c',
	'clock.c',
	'hello.c',
	'merge.c',
	'peer.c',
	'rules.c',
	'serve.c',
	'sync.c',
	'wire.c',
	'write.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_model, dep_mvcc],
	c_args: control_plane_args,
	override_options: unity_options,
)
dep_broadcast = declare_dependency(link_with: lib_broadcast, dependencies: [dep_util, dep_model, dep_mvcc])
