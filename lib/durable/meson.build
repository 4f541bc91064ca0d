# SPDX-License-Identifier: Apache-2.0
lib_durable = static_library('rp_durable',
	'store/block.c', 'store/cache.c', 'format/change.c', 'store/checkpoint.c', 'format/checksum.c', 'store/copy.c', 'format/crc32c.c', 'store/disk.c', 'durable.c', 'replica/election.c', 'files.c',
	'replica/follower.c', 'format/format.c', 'placement/intent.c', 'replica/leader.c', 'replica/place.c', 'placement/plan.c', 'replica/record.c', 'store/recovery.c', 'replica/repair.c', 'placement/safety.c', 'replica/serve.c', 'format/split.c',
	dep_libraft.found() ? ['placement/placement.c', 'placement/registry.c'] : [],
	# The checksums use the CRC32 instruction, which DPDK requires anyway.
	c_args: host_machine.cpu_family() == 'x86_64' ? ['-msse4.2'] : [],
	dependencies: [dep_queue, dep_raft, dep_threads],
)
dep_durable = declare_dependency(link_with: lib_durable, dependencies: [dep_queue, dep_threads])
