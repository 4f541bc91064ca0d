# SPDX-License-Identifier: Apache-2.0
lib_base = static_library('rp_base',
	'assert.c', 'escape.c', 'glob.c', 'host.c', 'impair.c', 'log.c', 'qmsg.c', 'wheel.c',
	include_directories: inc_lib,
)
dep_base = declare_dependency(link_with: lib_base, include_directories: inc_lib)
