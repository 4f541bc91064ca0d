# SPDX-License-Identifier: Apache-2.0
lib_kv = static_library('rp_kv',
	'apply.c', 'check.c', 'compact.c', 'dump.c', 'heap.c', 'hidden.c', 'index.c', 'kv.c', 'lease.c', 'log.c',
	'range.c', 'records.c', 'tree.c', 'watch.c',
	include_directories: inc_lib,
	dependencies: [dep_base],
)
dep_kv = declare_dependency(link_with: lib_kv, include_directories: inc_lib,
	dependencies: [dep_base])
