# SPDX-License-Identifier: Apache-2.0
lib_loop = static_library('rp_loop',
	'background.c', 'loop.c', 'pool.c',
	dependencies: [dep_util, dep_threads],
)
dep_loop = declare_dependency(link_with: lib_loop,
	dependencies: [dep_util, dep_threads])
