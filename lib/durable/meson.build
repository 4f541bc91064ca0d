# SPDX-License-Identifier: Apache-2.0
lib_durable = static_library('rp_durable',
	'block.c', 'cache.c', 'change.c', 'checkpoint.c', 'checksum.c', 'copy.c', 'crc32c.c', 'disk.c', 'durable.c', 'election.c', 'files.c',
	'follower.c', 'format.c', 'intent.c', 'leader.c', 'place.c', 'plan.c', 'record.c', 'recovery.c', 'repair.c', 'safety.c', 'serve.c', 'split.c',
	dep_libraft.found() ? ['placement.c', 'registry.c'] : [],
	# The checksums use the CRC32 instruction, which DPDK requires anyway.
	c_args: host_machine.cpu_family() == 'x86_64' ? ['-msse4.2'] : [],
	dependencies: [dep_queue, dep_raft, dep_threads],
)
dep_durable = declare_dependency(link_with: lib_durable, dependencies: [dep_queue, dep_threads])
