# SPDX-License-Identifier: Apache-2.0
lib_stats = static_library('rp_stats',
	'drops.c', 'hist.c',
	include_directories: inc_lib,
	dependencies: [dep_util],
)
dep_stats = declare_dependency(link_with: lib_stats, dependencies: [dep_util])
