# SPDX-License-Identifier: Apache-2.0
test_programs += shared_module('gate', 'gate.c', override_options: 'b_sanitize=none')

# This daemon runs the invariant checker in any build, because the linker prefers its shard.c to that of the library.
test_programs += executable('ringpostd-checked', ringpostd_sources, shard_loop_source,
	dependencies: [dep_startup, dep_jemalloc, dep_durable_check, dependency('libsystemd')],
	c_args: '-DRP_CHECK_INVARIANTS',
)
