# SPDX-License-Identifier: Apache-2.0
lib_process = static_library('rp_process',
	'envelope.c', 'letter.c', 'meta.c', 'output.c',
	include_directories: inc_lib,
	dependencies: [dep_base, dep_route, dep_jansson, dep_mbedtls],
)
dep_process = declare_dependency(link_with: lib_process, include_directories: inc_lib,
	dependencies: [dep_base, dep_route, dep_jansson, dep_mbedtls])
