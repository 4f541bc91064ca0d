# SPDX-License-Identifier: Apache-2.0
lib_broadcast = static_library('rp_broadcast',
	'repl.c', 'repl_answer.c', 'repl_clock.c', 'repl_merge.c', 'repl_sync.c', 'repl_wire.c', 'repl_write.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_model, dep_mvcc],
)
dep_broadcast = declare_dependency(link_with: lib_broadcast, dependencies: [dep_util, dep_model, dep_mvcc])
