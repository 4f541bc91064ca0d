# SPDX-License-Identifier: Apache-2.0
lib_mvcc = static_library('rp_mvcc',
	'apply.c', 'check.c', 'compact.c', 'dump.c', 'heap.c', 'hidden.c', 'index.c', 'kv.c', 'lease.c', 'log.c',
	'range.c', 'records.c', 'tree.c', 'watch.c',
	include_directories: inc_lib,
	dependencies: [dep_util],
)
dep_mvcc = declare_dependency(link_with: lib_mvcc, include_directories: inc_lib,
	dependencies: [dep_util])
