# SPDX-License-Identifier: Apache-2.0
lib_util = static_library('rp_util',
	'arena.c', 'assert.c', 'base64.c', 'buffer.c', 'bytebuf.c', 'crash.c', 'crc32c.c', 'duration.c', 'edit_distance.c', 'escape.c', 'glob.c', 'hash.c', 'help_text.c', 'hmap.c', 'host.c', 'impair.c', 'journald.c', 'log.c', 'log_queue.c', 'node_name.c', 'process_name.c', 'share.c', 'share_table.c', 'size.c', 'slab.c', 'soft_assert.c', 'stutter.c', 'text_file.c', 'turns.c', 'wheel.c',
	include_directories: inc_lib,
	dependencies: dep_isal,
)
dep_util = declare_dependency(link_with: lib_util, include_directories: inc_lib)
