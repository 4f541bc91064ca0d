# SPDX-License-Identifier: Apache-2.0
dep_tcp_support = declare_dependency(
	link_with: static_library('tcp_support', 'check.c', 'socket.c', dependencies: dep_tcp, gnu_symbol_visibility: 'hidden'),
	include_directories: include_directories('.'),
	dependencies: dep_tcp,
)
