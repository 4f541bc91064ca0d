# SPDX-License-Identifier: Apache-2.0
# Builds the core of libraft. Ringpost has its own storage and transport, so it needs neither libuv nor lz4.
# meson copies this folder only when it unpacks the archive. After an edit, delete the unpacked folder.
project('raft', 'c', version: '0.22.1', default_options: ['warning_level=0', 'werror=false'])

subdir('include')

sources = []
foreach name : [
	'byte', 'client', 'configuration', 'convert', 'election', 'entry', 'err', 'heap', 'legacy', 'log', 'membership',
	'message', 'progress', 'raft', 'random', 'recv', 'recv_append_entries', 'recv_append_entries_result',
	'recv_install_snapshot', 'recv_request_vote', 'recv_request_vote_result', 'recv_timeout_now', 'replication',
	'restore', 'snapshot', 'state', 'timeout', 'tracing', 'trail',
]
	sources += 'src' / name + '.c'
endforeach

# Like Debian's package, the library is optimized and hardened, keeps its assertions, and has no sanitizer.
raft = static_library('raft', sources,
	c_args: ['-D_GNU_SOURCE', '-UNDEBUG', '-fstack-protector-strong', '-fstack-clash-protection', '-fno-sanitize=all'],
	override_options: ['c_std=c11', 'optimization=2'],
	include_directories: 'include',
	gnu_symbol_visibility: 'hidden',
	pic: true,
)
raft_dep = declare_dependency(link_with: raft, include_directories: include_directories('include', is_system: true))
