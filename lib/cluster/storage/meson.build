# SPDX-License-Identifier: Apache-2.0
lib_storage = static_library('rp_storage', 'directory.c', 'etcd_folder.c', 'log.c', 'volume.c', 'writer.c',
	include_directories: inc_lib, dependencies: [dep_raft, dep_lmdb, dep_threads],
	c_args: control_plane_args,
)
dep_storage = declare_dependency(link_with: lib_storage, dependencies: [dep_raft, dep_lmdb, dep_threads])
