# SPDX-License-Identifier: Apache-2.0
lib_loop = static_library('rp_loop',
	'loop.c',
	dependencies: [dep_util],
)
dep_loop = declare_dependency(link_with: lib_loop,
	dependencies: [dep_util])
