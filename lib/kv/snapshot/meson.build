# SPDX-License-Identifier: Apache-2.0
lib_snapshot = static_library('rp_snapshot', 'read.c', 'write.c',
	include_directories: inc_lib, dependencies: [dep_util],
	c_args: control_plane_args,
)
dep_snapshot = declare_dependency(link_with: lib_snapshot, dependencies: [dep_util])
